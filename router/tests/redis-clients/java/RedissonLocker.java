import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

/** Takes each lock twice with Redisson's RLock. The protocol is described in ../lockers.py. */
public final class RedissonLocker {
    /** A lock for this long has no lease, so that only the watchdog keeps it. */
    private static final long WATCHED_MILLIS = 600_000;

    /** Each lock has a new owner, which does not inherit the holds of a call that has failed. */
    private static long owner;

    private RedissonLocker() {}

    /** Takes the port. */
    public static void main(String[] args) throws IOException, InterruptedException {
        var config = new Config().setCodec(StringCodec.INSTANCE).setNettyThreads(2).setLockWatchdogTimeout(15_000);
        config.useSingleServer().setAddress("redis://127.0.0.1:" + args[0]).setConnectionMinimumIdleSize(2).setTimeout(5_000);
        var redisson = Redisson.create(config.setLazyInitialization(true));
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            try {
                System.out.println(run(words[0], redisson.getLock(words[1]), Long.parseLong(words[2])) ? "yes" : "no");
            } catch (ExecutionException | RuntimeException error) {
                System.out.println("no " + error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    private static boolean run(String verb, RLock lock, long millis) throws ExecutionException, InterruptedException {
        return switch (verb) {
            case "lock", "wait" -> {
                owner++;
                yield enter(lock, "wait".equals(verb) ? millis : 0, millis) && enter(lock, 0, millis);
            }
            case "extend" -> enter(lock, 0, millis) && leave(lock);
            default -> {
                boolean wasNested = leave(lock);
                lock.unlockAsync(owner).get();
                yield wasNested;
            }
        };
    }

    private static boolean enter(RLock lock, long wait, long millis) throws ExecutionException, InterruptedException {
        return lock.tryLockAsync(wait, millis < WATCHED_MILLIS ? millis : -1, TimeUnit.MILLISECONDS, owner).get();
    }

    /** Returns whether the lock is still held. */
    private static boolean leave(RLock lock) throws ExecutionException, InterruptedException {
        lock.unlockAsync(owner).get();
        return lock.isHeldByThread(owner);
    }
}
