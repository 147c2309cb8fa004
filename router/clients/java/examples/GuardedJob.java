import io.wardlock.Wardlock;
import java.time.Duration;

/**
 * Runs a job under a lock, and stops it if the lock is lost.
 *
 * <p>Start {@code wardlock dev}, then run this in two terminals: the second job waits for the first.
 * {@code WARDLOCK_SERVER} names another cluster.
 */
final class GuardedJob {
    public static void main(String[] args) throws InterruptedException {
        try (var client = Wardlock.connect();
             var lock = client.lock("reports/daily", Duration.ofSeconds(60))) {
            // This ends a step that blocks, and check() prevents the next one.
            lock.lost().thenRun(Thread.currentThread()::interrupt);
            for (int page = 1; page <= 3; page++) {
                lock.check();
                // Send the fencing token with every write, so that the storage can refuse a former holder.
                System.out.println("writing page " + page + " with fencing token " + lock.token());
                Thread.sleep(300);
            }
        }
    }
}
