package io.wardlock;

import java.util.concurrent.CompletableFuture;

/** Code of the application that must hear of a guard's loss, and that closing the client waits for (rule 9). */
abstract class LossListener {
    /** Completes when that code has ended. */
    final CompletableFuture<Void> done = new CompletableFuture<>();
    /** The thread that runs it, or null. */
    volatile Thread thread;

    /** Runs on a worker of its own, so it may block. */
    abstract void onLoss(LockLostException loss);

    /** Returns a listener that completes a future, and so runs its callbacks. */
    static LossListener completing(CompletableFuture<LockLostException> future) {
        return new LossListener() {
            @Override
            void onLoss(LockLostException loss) {
                thread = Thread.currentThread();
                future.complete(loss);
                done.complete(null);
            }
        };
    }
}
