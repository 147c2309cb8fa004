import io.wardlock.Config;
import io.wardlock.Kind;
import io.wardlock.Wardlock;
import io.wardlock.WatchGapException;

/**
 * Follows a configuration value: prints it now, and again after each change.
 *
 * <p>Start {@code wardlock dev}, run this, and in another terminal {@code wardlock config set payments/limit 200}.
 * {@code WARDLOCK_SERVER} names another cluster.
 */
final class Watcher {
    private static final String PATH = "payments/limit";

    public static void main(String[] args) {
        // The watch opens before the first read, so no change can fall between them.
        try (var client = Wardlock.connect();
             var watch = client.watch().name(Kind.CONFIG, PATH).open()) {
            while (true) {
                System.out.println(PATH + " is " + client.config().get(PATH).map(Config.Entry::text).orElse("not set"));
                try {
                    watch.next();
                } catch (WatchGapException e) {
                    System.out.println("events were missed, and the next read catches up");
                }
            }
        }
    }
}
