import io.wardlock.Wardlock;

/**
 * Campaigns in an election, leads for three rounds, and resigns. After a loss it campaigns again.
 *
 * <p>Start {@code wardlock dev}, then run this with the argument {@code alice}, and in another terminal with
 * {@code bob}: Bob takes over from Alice. {@code WARDLOCK_SERVER} names another cluster.
 */
final class Leader {
    public static void main(String[] args) throws InterruptedException {
        var name = args.length > 0 ? args[0] : "alice";
        try (var client = Wardlock.connect()) {
            client.lead("scheduler", name, leadership -> {
                for (int round = 1; round <= 3; round++) {
                    System.out.println(name + " leads round " + round + " with fencing token " + leadership.token());
                    Thread.sleep(500);
                }
                System.out.println(name + " resigns");
                return null;
            });
        }
    }
}
