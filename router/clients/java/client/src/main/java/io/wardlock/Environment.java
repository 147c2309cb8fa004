package io.wardlock;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;

/** The defaults of the settings that come from environment variables or from the machine. */
record Environment(Map<String, String> variables) {
    /** Returns a variable, unless it is unset or blank. */
    Optional<String> variable(String name) {
        return Optional.ofNullable(variables.get(name)).filter(value -> !value.isBlank());
    }

    /** Returns whether the gateways are tried in their listed order, or throws an {@link IllegalArgumentException}. */
    boolean inOrder() {
        var order = variable("WARDLOCK_SERVER_ORDER").orElse("random");
        return switch (order.strip().toLowerCase(Locale.ROOT)) {
            case "random" -> false;
            case "listed" -> true;
            default -> throw new IllegalArgumentException(
                    "WARDLOCK_SERVER_ORDER must be random or listed, not \"" + order + "\"");
        };
    }

    String clientId() {
        String host;
        try {
            host = InetAddress.getLocalHost().getHostName();
        } catch (UnknownHostException e) {
            host = variable("HOSTNAME").orElse("unknown");
        }
        return host + "-" + ProcessHandle.current().pid();
    }
}
