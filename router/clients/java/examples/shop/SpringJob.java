package shop;

import io.wardlock.concurrent.ReentrantLocks;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.integration.support.locks.LockRegistry;

/**
 * Takes a lock from the {@code LockRegistry} of a Spring Boot application, and prints the cluster's health.
 *
 * <p>{@code pom.xml} has the libraries that it needs. {@code --wardlock.addresses=URL} names another cluster.
 */
@SpringBootApplication(proxyBeanMethods = false)
final class SpringJob {
    public static void main(String[] args) {
        try (var context = SpringApplication.run(SpringJob.class, args)) {
            var lock = context.getBean(LockRegistry.class).obtain("orders/42");
            lock.lock();
            try {
                long token = context.getBean(ReentrantLocks.class).guard("orders/42").token();
                System.out.println("writing the order with fencing token " + token);
            } finally {
                lock.unlock();
            }
            // An expression works with Spring Boot 3 and 4, whose types for health differ.
            var health = new SpelExpressionParser().parseExpression("health().status");
            System.out.println("Wardlock is " + health.getValue(context.getBean("wardlockHealthIndicator")));
        }
    }
}
