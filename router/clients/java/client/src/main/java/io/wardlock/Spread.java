package io.wardlock;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Decides in which order gateways, or the IP addresses of one, are tried. It belongs to the loop.
 *
 * <p>The order is random, so that a fleet spreads over them. What has failed goes last, the latest failure at the very
 * end. All failures count until a call is served, or two bad gateways could hide a good one for ever.
 */
final class Spread<T> {
    private final boolean inOrder;
    private final List<T> failed = new ArrayList<>();

    /** Creates a spread. With {@code inOrder}, the items that have not failed keep their order. */
    Spread(boolean inOrder) {
        this.inOrder = inOrder;
    }

    List<T> order(List<T> items) {
        var ordered = new ArrayList<>(items);
        if (!inOrder) {
            Collections.shuffle(ordered, ThreadLocalRandom.current());
        }
        ordered.sort(Comparator.comparingInt(failed::indexOf));
        return ordered;
    }

    void onFailure(T item) {
        failed.remove(item);
        failed.add(item);
    }

    void onServed() {
        failed.clear();
    }
}
