/** The Wardlock client. Start with {@link io.wardlock.Wardlock}. */
module io.wardlock {
    requires com.google.gson;
    requires java.net.http;

    exports io.wardlock;
    exports io.wardlock.concurrent;
    exports io.wardlock.testing;
}
