package io.wardlock;

import com.google.gson.JsonObject;

/** One lock or leadership that the cluster has granted. */
record Grant(String name, String lockId, long token) {
    static Grant of(String name, JsonObject document) {
        return new Grant(name, Json.string(document, "lockId"), Json.number(document, "fencingToken"));
    }
}
