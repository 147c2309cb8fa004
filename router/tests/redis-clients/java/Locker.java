import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** Takes locks with ShedLock or Spring's RedisLockRegistry. The protocol is described in ../lockers.py. */
public final class Locker {
    private final RedisLockRegistry registry;
    private final LockProvider provider;
    private Optional<SimpleLock> held = Optional.empty();

    /** Both libraries add the prefix {@code ci:lock:} to a name. */
    private Locker(LettuceConnectionFactory redis, boolean safeUpdate) {
        registry = new RedisLockRegistry(redis, "ci:lock");
        var builder = new RedisLockProvider.Builder(redis).keyPrefix("ci").environment("lock");
        provider = (safeUpdate ? builder.safeUpdate(true) : builder).build();
    }

    /** Takes {@code spring}, {@code shedlock} or {@code shedlock-safe}, and the port. */
    public static void main(String[] args) throws IOException, InterruptedException {
        var redis = new LettuceConnectionFactory("127.0.0.1", Integer.parseInt(args[1]));
        redis.start();
        var locker = new Locker(redis, "shedlock-safe".equals(args[0]));
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            String name = words[1].substring("ci:lock:".length());
            Duration expiry = Duration.ofMillis(Long.parseLong(words[2]));
            try {
                boolean done = "spring".equals(args[0])
                        ? locker.spring(words[0], name, expiry)
                        : locker.shedLock(words[0], name, expiry);
                System.out.println(done ? "yes" : "no");
            } catch (RuntimeException error) {
                System.out.println("no " + (error + " " + error.getCause()).replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    private boolean spring(String verb, String name, Duration expiry) throws InterruptedException {
        switch (verb) {
            case "lock" -> {
                return registry.obtain(name).tryLock(Duration.ZERO, expiry);
            }
            case "extend" -> registry.renewLock(name, expiry);
            default -> registry.obtain(name).unlock();
        }
        return true;
    }

    private boolean shedLock(String verb, String name, Duration expiry) {
        switch (verb) {
            case "lock" -> held = provider.lock(new LockConfiguration(Instant.now(), name, expiry, Duration.ZERO));
            case "lock-at-least-half" ->
                held = provider.lock(new LockConfiguration(Instant.now(), name, expiry, expiry.dividedBy(2)));
            case "extend" -> held = held.orElseThrow().extend(expiry, Duration.ZERO);
            default -> held.orElseThrow().unlock();
        }
        return held.isPresent();
    }
}
