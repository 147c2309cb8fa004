/** The Wardlock client. Start with {@link io.wardlock.Wardlock}. */
module io.wardlock {
    requires com.google.gson;

    exports io.wardlock;
    exports io.wardlock.concurrent;
    exports io.wardlock.testing;
}
