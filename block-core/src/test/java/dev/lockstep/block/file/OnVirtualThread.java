package dev.lockstep.block.file;

import java.lang.reflect.Method;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;

/// Runs each test on a virtual thread, as the server runs requests. On a platform thread, a file device makes
/// every system call inline.
final class OnVirtualThread implements InvocationInterceptor {
    @Override
    public void interceptTestMethod(
            Invocation<@Nullable Void> test, ReflectiveInvocationContext<Method> method, ExtensionContext context)
            throws Throwable {
        AtomicReference<@Nullable Throwable> thrown = new AtomicReference<>();
        Thread.ofVirtual()
                .start(() -> {
                    try {
                        test.proceed();
                    } catch (Throwable e) {
                        thrown.set(e);
                    }
                })
                .join();
        Throwable failure = thrown.get();
        if (failure != null) {
            throw failure;
        }
    }
}
