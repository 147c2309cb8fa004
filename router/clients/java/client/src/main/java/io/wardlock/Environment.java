package io.wardlock;

import java.net.InetAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;

/** The defaults of the settings that come from environment variables or from the machine. */
record Environment(Map<String, String> variables) {
    /** Returns a variable without the white space around it, unless it is unset or blank. */
    Optional<String> variable(String name) {
        return Optional.ofNullable(variables.get(name)).map(String::strip).filter(value -> !value.isEmpty());
    }

    /** Returns the URLs of the gateways, or throws an {@link IllegalArgumentException}. */
    List<URI> addresses() {
        var listed = Addresses.parse(variable("WARDLOCK_SERVER").orElse(""));
        return listed.isEmpty() ? List.of(URI.create("http://127.0.0.1:7400")) : listed;
    }

    /** Returns whether the gateways are tried in their listed order, or throws an {@link IllegalArgumentException}. */
    boolean inOrder() {
        var order = variable("WARDLOCK_SERVER_ORDER").orElse("random");
        return switch (order.toLowerCase(Locale.ROOT)) {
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
