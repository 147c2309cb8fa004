package io.wardlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.URI;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** The parsing of addresses and proxies. No test here connects. */
class SettingsTest {
    @Test
    void addressesComeFromArgumentsOrTheEnvironment() {
        var environment = Map.of("WARDLOCK_SERVER", " HTTPS://a:1/,, http://[::1]:2/api/v1/ ,http://api/v1,");
        var listed = List.of(URI.create("https://a:1"), URI.create("http://[::1]:2"), URI.create("http://api/v1"));
        assertEquals(listed, new Wardlock.Builder(environment).addresses());
        assertEquals(listed, new Wardlock.Builder(environment).addresses("", " , ").addresses());
        assertEquals(List.of(URI.create("http://b")),
                new Wardlock.Builder(environment).addresses("http://b").addresses());
    }

    @Test
    void aWrongAddressIsRefusedWithoutItsPassword() {
        for (var wrong : List.of("wl1:7400", "127.0.0.1:7400", "ftp://a", "http://a:99999", "http://a:0", "http://a?b",
                "http://a#b", "http://", "http:///x", "http://me:secret@a")) {
            var error = assertThrows(IllegalArgumentException.class, () -> Addresses.parse(wrong), wrong);
            assertFalse(error.getMessage().contains("secret"));
        }
    }

    @Test
    void eachSchemeHasItsOwnProxy() {
        var both = Map.of("HTTPS_PROXY", " ", "https_proxy", "secure_proxy:1", "HTTP_PROXY", "http://plain");
        assertEquals(new Proxies.Tunnel("secure_proxy", 1, null), tunnel(both, "https://a.test"));
        assertEquals(new Proxies.Tunnel("plain", 80, null), tunnel(both, "http://a.test"));
        assertNull(tunnel(Map.of("HTTP_PROXY", "plain:1", "ALL_PROXY", "plain:1"), "https://a.test"));
    }

    @Test
    void loopbackAndTheExceptionsUseNoProxy() {
        var variables = Map.of("HTTP_PROXY", "p:1",
                "no_proxy", "A.test, .b.test,,c.test:81,192.0.2.1,198.51.100.0/24,2001:db8::1");
        for (var host : List.of("localhost", "x.localhost", "127.0.0.2", "[::1]", "a.test", "x.a.test", "x.b.test",
                "c.test:81", "192.0.2.1", "198.51.100.9", "[2001:db8:0::1]")) {
            assertNull(tunnel(variables, "http://" + host), host);
        }
        for (var host : List.of("xa.test", "b.test", "c.test", "192.0.2.11", "198.51.101.9")) {
            assertNotNull(tunnel(variables, "http://" + host), host);
        }
        assertNull(tunnel(Map.of("HTTP_PROXY", "p:1", "NO_PROXY", "*"), "http://a.test"));
    }

    @Test
    void aWrongProxyIsRefusedOnlyWhereItApplies() {
        var variables = Map.of("HTTP_PROXY", "socks5://me:secret@p:1");
        var message = assertThrows(IllegalArgumentException.class, () -> tunnel(variables, "http://a.test")).toString();
        assertTrue(message.contains("HTTP_PROXY") && !message.contains("secret"), message);
        assertNull(tunnel(variables, "http://localhost"));
    }

    private static Proxies.Tunnel tunnel(Map<String, String> variables, String address) {
        var url = URI.create(address);
        return new Proxies(new Environment(variables), List.of(url)).choose(url).tunnel();
    }
}
