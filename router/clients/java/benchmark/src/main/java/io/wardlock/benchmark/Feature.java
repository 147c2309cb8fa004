package io.wardlock.benchmark;

import java.util.Locale;

/** What one operation of a workload does. */
enum Feature {
    LOCK, CONTEND, LOCK_SET, CAMPAIGN, SESSION, REGISTER, GET, PUT, TXN_PUT, TXN_GET, LIST, CACHE, WATCH, LOOKUP;

    static Feature parse(String name) {
        return valueOf(name.toUpperCase(Locale.ROOT).replace('-', '_'));
    }
}
