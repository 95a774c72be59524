package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Resizable;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Lies between one run of the quorum's server and all its storage. It delays the requests at random, or pauses them
/// all, as `SIGSTOP` would. Thread-safe.
final class HistoryScheduler {
    private static final int DELAY_NANOS_MAX = 400_000;
    private static final Set<String> REQUESTS =
            Set.of("read", "write", "zero", "flush", "extents", "grow", "inspect", "readState", "openState");

    /// Whether requests are delayed, so that those of several threads interleave.
    volatile boolean delays;

    private final CountDownLatch resumed = new CountDownLatch(1);
    private final AtomicLong untilPause = new AtomicLong(Long.MAX_VALUE);
    private final AtomicInteger inFlight = new AtomicInteger();

    /// Pauses the server after a number of further requests. It can be paused only once.
    void pauseAfter(int requests) {
        untilPause.set(requests);
    }

    /// Whether a request waits for [#resume], and none is in flight.
    boolean isPaused() {
        return untilPause.get() < 0 && inFlight.get() == 0;
    }

    void resume() {
        resumed.countDown();
    }

    BlockDevice schedule(BlockDevice device) {
        return (BlockDevice) proxy(device);
    }

    /// Returns a site whose files are scheduled too.
    ImageSite schedule(ImageSite site) {
        return (ImageSite) proxy(site);
    }

    private Object proxy(Object target) {
        Class<?>[] interfaces = Stream.of(ImageSite.class, BlockDevice.class, Resizable.class, ImageSite.Lease.class)
                .filter(it -> it.isInstance(target))
                .toArray(Class<?>[]::new);
        return Proxy.newProxyInstance(getClass().getClassLoader(), interfaces, new Handler(target));
    }

    private final class Handler implements InvocationHandler {
        private final Object target;

        Handler(Object target) {
            this.target = target;
        }

        @Override
        public @Nullable Object invoke(Object proxy, Method method, Object @Nullable [] arguments) throws Throwable {
            if (!REQUESTS.contains(method.getName())) {
                return call(method, arguments);
            }
            if (delays && ThreadLocalRandom.current().nextInt(4) == 0) {
                LockSupport.parkNanos(ThreadLocalRandom.current().nextInt(DELAY_NANOS_MAX));
            }
            inFlight.incrementAndGet();
            try {
                if (untilPause.decrementAndGet() < 0) {
                    inFlight.decrementAndGet();
                    resumed.await();
                    inFlight.incrementAndGet();
                }
                return call(method, arguments);
            } finally {
                inFlight.decrementAndGet();
            }
        }

        private @Nullable Object call(Method method, Object @Nullable [] arguments) throws Throwable {
            if (arguments != null && arguments[0] instanceof Proxy own) {
                arguments[0] = ((Handler) Proxy.getInvocationHandler(own)).target;
            }
            try {
                Object result = method.invoke(target, arguments);
                return result instanceof BlockDevice file ? schedule(file) : result;
            } catch (InvocationTargetException e) {
                throw Objects.requireNonNull(e.getCause());
            }
        }
    }
}
