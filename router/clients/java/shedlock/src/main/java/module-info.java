/** A lock provider for ShedLock. */
module io.wardlock.shedlock {
    requires transitive io.wardlock;
    requires transitive net.javacrumbs.shedlock.core;
    requires com.google.gson;

    exports io.wardlock.shedlock;
}
