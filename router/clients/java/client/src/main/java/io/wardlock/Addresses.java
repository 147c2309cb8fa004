package io.wardlock;

import java.net.URI;
import java.net.URISyntaxException;
import java.util.List;
import java.util.Locale;
import java.util.stream.Stream;

/** Parses the addresses of gateways. */
final class Addresses {
    private static final int MAX_PORT = 65_535;

    private Addresses() {
    }

    /** Parses a list with commas, and skips its empty items, or throws an {@link IllegalArgumentException}. */
    static List<URI> parse(String list) {
        return Stream.of(list.split(",")).map(String::strip).filter(item -> !item.isEmpty())
                .map(Addresses::parseOne).toList();
    }

    /** Returns whether a URL has a host, and no port outside the valid range. */
    static boolean hasHostAndValidPort(URI url) {
        // The names of containers can have underscores, for which URI finds no host.
        var plain = URI.create(url.toString().replace('_', 'x'));
        return plain.getHost() != null && plain.getPort() != 0 && plain.getPort() <= MAX_PORT;
    }

    private static URI parseOne(String text) {
        try {
            var url = new URI(text);
            var scheme = String.valueOf(url.getScheme()).toLowerCase(Locale.ROOT);
            if (!scheme.matches("https?") || !hasHostAndValidPort(url) || url.getRawAuthority().contains("@")
                    || url.getRawQuery() != null || url.getRawFragment() != null) {
                throw invalid(text);
            }
            var prefix = url.getRawPath().replaceFirst("/*(/api/v1)?/*$", "");
            return new URI(scheme + "://" + url.getRawAuthority() + prefix);
        } catch (URISyntaxException e) {
            throw invalid(text);
        }
    }

    private static IllegalArgumentException invalid(String text) {
        var withoutPassword = text.replaceFirst("[^/]*@", "USER@");
        return new IllegalArgumentException(
                "the address of a gateway must be a URL such as https://wl1:7400, not \"" + withoutPassword + "\"");
    }
}
