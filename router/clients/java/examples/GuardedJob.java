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
        try (var client = Wardlock.connect()) {
            // A loss interrupts the job, and runWithLock then throws LockLostException.
            client.runWithLock("reports/daily", Duration.ofSeconds(60), lock -> {
                for (int page = 1; page <= 3; page++) {
                    // The lock can be lost at any moment. Only storage that checks the token stops a late write.
                    System.out.println("writing page " + page + " with fencing token " + lock.token());
                    Thread.sleep(300);
                }
            });
        }
    }
}
