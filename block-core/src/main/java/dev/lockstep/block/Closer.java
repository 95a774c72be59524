package dev.lockstep.block;

import java.io.Closeable;
import java.io.IOException;
import java.util.Deque;
import java.util.concurrent.ConcurrentLinkedDeque;

/// A stack of resources that are closed in reverse order, each once.
public final class Closer implements AutoCloseable {
    private final Deque<AutoCloseable> opened = new ConcurrentLinkedDeque<>();

    /// Closes a connection that is abandoned whether or not that succeeds.
    public static void closeQuietly(Closeable connection) {
        try {
            connection.close();
        } catch (IOException _) {
            // Nothing more is sent or received on it.
        }
    }

    /// Adds a resource, which will be closed before all those added earlier.
    public <T extends AutoCloseable> T add(T resource) {
        opened.push(resource);
        return resource;
    }

    /// Closes all resources, even if some fail.
    ///
    /// @throws IOException the first failure
    @Override
    public void close() throws IOException {
        IOException first = null;
        for (AutoCloseable next = opened.poll(); next != null; next = opened.poll()) {
            try {
                next.close();
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            } catch (Exception e) {
                if (first == null) {
                    first = new IOException(String.valueOf(e.getMessage()), e);
                } else {
                    first.addSuppressed(e);
                }
            }
        }
        if (first != null) {
            throw first;
        }
    }
}
