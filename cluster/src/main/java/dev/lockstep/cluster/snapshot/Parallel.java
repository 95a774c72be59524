package dev.lockstep.cluster.snapshot;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/// Runs one operation on several items at once, each on a virtual thread.
final class Parallel {
    interface Operation<T, R> {
        R apply(T item) throws IOException, InterruptedException;
    }

    private Parallel() {}

    /// Returns the results in the order of the items, when all operations have ended.
    ///
    /// @throws IOException the failure of the first item that has one
    static <T, R> List<R> map(Collection<T> items, Operation<T, R> operation) throws IOException, InterruptedException {
        if (items.size() == 1) {
            return List.of(operation.apply(items.iterator().next()));
        }
        List<Callable<R>> calls =
                items.stream().<Callable<R>>map(it -> () -> operation.apply(it)).toList();
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<R> results = new ArrayList<>();
            for (Future<R> result : threads.invokeAll(calls)) {
                results.add(result.get());
            }
            return results;
        } catch (ExecutionException e) {
            throw new IOException(e.getCause() instanceof IOException cause ? cause.getMessage() : e.getMessage(), e);
        }
    }
}
