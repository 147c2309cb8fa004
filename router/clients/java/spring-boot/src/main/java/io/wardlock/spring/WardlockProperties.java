package io.wardlock.spring;

import io.wardlock.Wardlock;
import java.io.File;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.ConstructorBinding;

/**
 * The properties under {@code wardlock}. One that is absent is null, and has the default of {@link Wardlock.Builder}.
 *
 * @param addresses the URLs of the gateways
 * @param certificates the directory with the certificates
 * @param tokenFile the file with a bearer token or a JWT
 * @param clientId the name that others see as the holder of a lock
 * @param sessionTtl the time after which the locks of a dead process are free
 * @param timeout the time that a call may take
 * @param inOrder whether the gateways are tried in their listed order, instead of a random one
 */
@ConfigurationProperties("wardlock")
public record WardlockProperties(
        List<String> addresses, File certificates, File tokenFile, String clientId, Duration sessionTtl,
        Duration timeout, Boolean inOrder) {

    /** Creates the properties. */
    @ConstructorBinding
    public WardlockProperties {
    }

    /** Creates the properties with the default order of gateways. */
    public WardlockProperties(List<String> addresses, File certificates, File tokenFile, String clientId,
            Duration sessionTtl, Duration timeout) {
        this(addresses, certificates, tokenFile, clientId, sessionTtl, timeout, null);
    }

    Wardlock.Builder builder() {
        var builder = Wardlock.builder();
        Optional.ofNullable(addresses).ifPresent(urls -> builder.addresses(urls.toArray(String[]::new)));
        Optional.ofNullable(inOrder).ifPresent(builder::inOrder);
        Optional.ofNullable(certificates).map(File::toPath).ifPresent(builder::certificates);
        Optional.ofNullable(tokenFile).map(File::toPath).ifPresent(builder::tokenFile);
        Optional.ofNullable(clientId).ifPresent(builder::clientId);
        Optional.ofNullable(sessionTtl).ifPresent(builder::sessionTtl);
        Optional.ofNullable(timeout).ifPresent(builder::timeout);
        return builder;
    }
}
