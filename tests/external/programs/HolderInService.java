import java.time.Duration;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/** Tests the public methods of the example holder. holder_faults.py runs it with {@code -ea}. */
public final class HolderInService {
    private static final Duration FOREVER = Duration.ofSeconds(Long.MAX_VALUE);
    private static final Holder HOLDER = Holder.fromEnvironment();

    private HolderInService() {}

    public static void main(String[] args) throws Exception {
        occupyCommonPool();
        threadsTakeTurnsWithRisingFencingTokens();
        manyLeasesOutlastTheirTtl();
        aTryReportsAHeldLock();
        anInterruptedThreadReleasesItsLock();
        closingTheHolderStopsTheWorkBeforeTheRelease();
    }

    private static void occupyCommonPool() {
        for (int task = 0; task < ForkJoinPool.getCommonPoolParallelism(); task++) {
            ForkJoinPool.commonPool().execute(() -> {
                while (true) {
                    LockSupport.park();
                }
            });
        }
    }

    private static void threadsTakeTurnsWithRisingFencingTokens() throws Exception {
        var working = new AtomicInteger();
        var newest = new AtomicLong();
        inThreads(10, () -> {
            try (var lease = HOLDER.acquire("service/turns", FOREVER)) {
                assert working.incrementAndGet() == 1;
                assert newest.getAndSet(lease.check()) < lease.fencingToken();
                Thread.sleep(20);
                working.decrementAndGet();
            }
            return null;
        });
    }

    private static void manyLeasesOutlastTheirTtl() throws Exception {
        var keys = new AtomicInteger();
        inThreads(40, () -> {
            try (var lease = HOLDER.acquire("service/" + keys.incrementAndGet(), FOREVER)) {
                lease.onStop(Thread.currentThread()::interrupt);
                Thread.sleep(11_000);
                return lease.check();
            }
        });
    }

    private static void aTryReportsAHeldLock() throws Exception {
        try (var lease = HOLDER.acquire("service/try", FOREVER)) {
            assert isHeld("service/try");
            lease.check();
        }
        assert !isHeld("service/try");
    }

    private static void anInterruptedThreadReleasesItsLock() throws Exception {
        var lease = HOLDER.acquire("service/interrupted", FOREVER);
        Thread.currentThread().interrupt();
        lease.close();
        assert Thread.interrupted();
        assert !mayWork(lease);
        lease.close();
        assert !isHeld("service/interrupted");
    }

    private static void closingTheHolderStopsTheWorkBeforeTheRelease() throws Exception {
        var holder = Holder.fromEnvironment();
        var closing = new FutureTask<Void>(holder::close, null);
        var isFinishedWorkStopped = new AtomicBoolean();
        try (var finished = holder.acquire("service/closing", FOREVER)) {
            finished.onStop(() -> isFinishedWorkStopped.set(true));
        }
        try (var lease = holder.acquire("service/closing", FOREVER)) {
            var stopped = new CountDownLatch(1);
            lease.onStop(stopped::countDown);
            new Thread(closing).start();
            stopped.await();
            assert !mayWork(lease);
            assert isHeld("service/closing");
        }
        closing.get();
        assert !isHeld("service/closing");
        assert !isFinishedWorkStopped.get();
        try (var lease = holder.acquire("service/closing", FOREVER)) {
            throw new AssertionError("a closed holder has got the token " + lease.fencingToken());
        } catch (InterruptedException expected) {
            assert !isHeld("service/closing");
        }
    }

    private static boolean isHeld(String key) throws Exception {
        try {
            HOLDER.acquire(key, Duration.ZERO).close();
            return false;
        } catch (Holder.NotAcquiredException error) {
            assert error.status() == 423 : error;
            return true;
        }
    }

    private static boolean mayWork(Holder.Lease lease) {
        try {
            return lease.check() > 0;
        } catch (Holder.LostException error) {
            return false;
        }
    }

    private static void inThreads(int count, Callable<Object> task) throws Exception {
        var threads = Executors.newCachedThreadPool();
        try {
            for (var result : threads.invokeAll(Collections.nCopies(count, task))) {
                result.get();
            }
        } finally {
            threads.shutdown();
        }
    }
}
