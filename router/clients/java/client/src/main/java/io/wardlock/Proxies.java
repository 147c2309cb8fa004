package io.wardlock;

import java.math.BigInteger;
import java.net.InetAddress;
import java.net.MalformedURLException;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.net.URL;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/** Chooses the proxy for a gateway: none for loopback, else the JVM's, else the one that the environment names. */
final class Proxies {
    /** A proxy from the environment. {@code authorization} is the value of its header, or null. */
    record Tunnel(String host, int port, String authorization) {
    }

    /** The way to a gateway: through the JVM's proxy, through a tunnel unless that is null, or else direct. */
    record Choice(Proxy jvm, Tunnel tunnel) {
        boolean isDirect() {
            return jvm == Proxy.NO_PROXY && tunnel == null;
        }
    }

    private final Map<URI, Tunnel> tunnels = new HashMap<>();

    /** Reads the variables that apply to these addresses, or throws an {@link IllegalArgumentException}. */
    Proxies(Environment environment, List<URI> addresses) {
        var exceptions = variable(environment, "NO_PROXY").orElse("").toLowerCase(Locale.ROOT).split(",");
        for (var address : addresses) {
            var url = toUrl(address);
            if (!isLoopback(url) && Stream.of(exceptions).noneMatch(pattern -> matches(pattern.strip(), url))) {
                var name = address.getScheme().toUpperCase(Locale.ROOT) + "_PROXY";
                variable(environment, name).ifPresent(value -> tunnels.put(address, parse(name, value)));
            }
        }
    }

    /** Asks the JVM's selector each time, which can block. */
    Choice choose(URI address) {
        var selector = ProxySelector.getDefault();
        var jvm = selector == null || isLoopback(toUrl(address)) ? Optional.<Proxy>empty()
                : selector.select(address).stream().findFirst().filter(first -> first.type() == Proxy.Type.HTTP);
        return new Choice(jvm.orElse(Proxy.NO_PROXY), jvm.isPresent() ? null : tunnels.get(address));
    }

    private static Optional<String> variable(Environment environment, String name) {
        return environment.variable(name).or(() -> environment.variable(name.toLowerCase(Locale.ROOT)));
    }

    private static Tunnel parse(String name, String value) {
        try {
            var address = URI.create(value.contains("://") ? value : "http://" + value);
            if (!"http".equalsIgnoreCase(address.getScheme()) || !Addresses.hasHostAndValidPort(address)) {
                throw new IllegalArgumentException();
            }
            var url = toUrl(address);
            return new Tunnel(url.getHost(), port(url), url.getUserInfo() == null ? null : basic(url.getUserInfo()));
        } catch (IllegalArgumentException e) {
            // The value and the cause can have a password.
            throw new IllegalArgumentException(name + " must have the form http://[USER:PASSWORD@]HOST:PORT");
        }
    }

    private static String basic(String userInfo) {
        var decoded = URLDecoder.decode(userInfo.replace("+", "%2B"), StandardCharsets.UTF_8);
        var pair = userInfo.contains(":") ? decoded : decoded + ":";
        return "Basic " + Base64.getEncoder().encodeToString(pair.getBytes(StandardCharsets.UTF_8));
    }

    /** Matches one item of {@code NO_PROXY}. */
    private static boolean matches(String item, URL url) {
        var pattern = item.replaceFirst("^(\\[.*]|[^:]*):" + port(url) + "$", "$1");
        var host = host(url);
        var ip = literal(host);
        if (pattern.equals("*")) {
            return true;
        } else if (ip.isPresent()) {
            return isInNetwork(ip.get(), pattern);
        }
        var domain = pattern.replaceFirst("^\\*", "").replaceFirst("\\.$", "");
        return host.equals(domain) || host.endsWith(domain.startsWith(".") ? domain : "." + domain);
    }

    /** Matches an IP address, or a network such as {@code 10.0.0.0/8}. */
    private static boolean isInNetwork(InetAddress ip, String pattern) {
        var parts = pattern.split("/(?=\\d{1,3}$)");
        int bits = 8 * ip.getAddress().length;
        int hostBits = parts.length == 1 ? 0 : bits - Integer.parseInt(parts[1]);
        return literal(parts[0]).filter(network -> network.getClass() == ip.getClass())
                .map(network -> new BigInteger(1, network.getAddress()).xor(new BigInteger(1, ip.getAddress())))
                .filter(difference -> difference.bitLength() <= hostBits)
                .isPresent();
    }

    /** Looks up no name, because behind a proxy only the proxy may be able to. */
    private static boolean isLoopback(URL url) {
        var host = host(url);
        return host.matches("(.*\\.)?localhost") || literal(host).filter(InetAddress::isLoopbackAddress).isPresent();
    }

    private static Optional<InetAddress> literal(String text) {
        try {
            return Optional.of(InetAddress.ofLiteral(text));
        } catch (IllegalArgumentException e) {
            return Optional.empty();
        }
    }

    private static String host(URL url) {
        return url.getHost().toLowerCase(Locale.ROOT).replaceFirst("\\.$", "");
    }

    static int port(URL url) {
        return url.getPort() < 0 ? url.getDefaultPort() : url.getPort();
    }

    /** Unlike a URI, a URL has a host even if that has an underscore. */
    private static URL toUrl(URI address) {
        try {
            return address.toURL();
        } catch (MalformedURLException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }
}
