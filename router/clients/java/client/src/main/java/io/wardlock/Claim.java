package io.wardlock;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;

/**
 * A request for something that a session holds: locks, a leadership or a service instance.
 *
 * @param path the path of the call that acquires it
 * @param fields the body of that call, without the session and the wait
 * @param guard makes the guard from the response
 */
record Claim<G extends Guard>(
        Kind kind, List<String> names, String path, JsonObject fields, LockOptions options, Function<Won, G> guard) {

    /** A name within its kind, or the root of a hierarchy. A session can hold or wait for it only once. */
    record Key(Kind kind, String name, boolean isRoot) {
    }

    /** A claim that the cluster has granted to {@code session}, in response to a call first sent at {@code sent}. */
    record Won(Claim<?> claim, LiveSession session, JsonObject response, Moment sent,
            UnaryOperator<Runnable> context) {
        /** Returns the end of the lease (rule 1). */
        Moment leaseEnd() {
            var waited = Duration.ofMillis(Json.number(response, "waitedMs"));
            return claim.options().lease().map(lease -> sent.plusCertain(lease.plus(waited)))
                    .orElseGet(() -> sent.plus(Moment.FOREVER));
        }
    }

    List<Key> keys() {
        var keys = new Key[names.size()];
        Arrays.setAll(keys, i -> new Key(kind, names.get(i), false));
        return List.of(keys);
    }

    boolean isInHierarchy() {
        return fields.has("hierarchy") || options.mode().isIntent();
    }

    Mode modeOf(String name) {
        return fields.has("locks") ? Json.list(fields, "locks", Mode::of).get(names.indexOf(name)) : options.mode();
    }

    /** Returns the roots of its names, if it {@linkplain #isInHierarchy is in a hierarchy}. */
    Stream<Key> roots() {
        return names.stream().map(name -> new Key(kind, name.substring(0, name.indexOf('}') + 1), true)).distinct();
    }

    /** Returns its name in events. */
    String name() {
        return String.join(",", names);
    }

    /** Returns whether the cluster would refuse both claims in the same states. */
    boolean isRefusedLike(Claim<?> other) {
        return names.equals(other.names) && Stream.of("mode", "permits", "priority", "locks", "atLeast", "hierarchy")
                .allMatch(field -> Objects.equals(fields.get(field), other.fields.get(field)));
    }

    @Override
    public String toString() {
        var noun = switch (kind) {
            case LOCK -> names.size() == 1 ? "lock" : "set of locks";
            case ELECTION -> "leadership of";
            default -> "registration of";
        };
        return "the " + noun + " \"" + String.join("\", \"", names) + "\"";
    }
}
