package dev.lockstep.colo.node;

import dev.lockstep.block.file.IoPool;
import dev.lockstep.colo.volume.HostVolume;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.InstantSource;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.function.LongFunction;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One volume of a [NodeHost], and its replica on that host if there is one. Thread-safe.
final class HostedVolume {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final String name;
    private final HostVolume volume;

    /// The volume's monitor while there is no replica.
    private volatile QmpServer attachment;

    /// Lets one thread at a time start or stop the replica.
    private final Semaphore changing = new Semaphore(1);

    private volatile @Nullable ReplicaNode replica;
    private volatile @Nullable String failure;

    /// Released to end the wait for the present replica's stop.
    private volatile Semaphore stopWait = new Semaphore(0);

    /// Guarded by `changing`.
    private boolean closed;

    /// No replica has confirmed a heartbeat since this time, while `replica` is null. An earlier process has not
    /// either, because this one holds the member's addresses. Guarded by `changing`.
    private long downSinceNanos = System.nanoTime();

    HostedVolume(String name, HostVolume volume) {
        this.name = name;
        this.volume = volume;
        attachment = newAttachment();
        volume.forward();
    }

    private QmpServer newAttachment() {
        QmpServer monitor = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
        volume.commands(() -> failure).forEach(command -> command.register(monitor));
        return monitor;
    }

    HostVolume volume() {
        return volume;
    }

    Optional<ReplicaNode> replica() {
        return Optional.ofNullable(replica);
    }

    Optional<String> failure() {
        return Optional.ofNullable(failure);
    }

    QmpServer monitor() {
        ReplicaNode node = replica;
        return node == null ? attachment : node.monitor().server();
    }

    /// @param hostings receives for how many nanoseconds no replica has run
    ReplicaNode start(NodeOptions options, LongFunction<NodeHost.Hosting> hostings)
            throws IOException, InterruptedException {
        changing.acquire();
        try {
            if (closed || replica != null) {
                throw new IOException("cannot start a replica of '%s': %s"
                        .formatted(name, closed ? "the volume has been detached" : "this host already runs one"));
            }
            NodeHost.Hosting hosting = hostings.apply(System.nanoTime() - downSinceNanos);
            try {
                stopWait = new Semaphore(0);
                ReplicaNode node = onPlatformThread(
                                new Semaphore(0),
                                () -> ReplicaNode.start(options, hosting, starting -> {
                                    replica = starting;
                                    return starting;
                                }))
                        .orElseThrow();
                // Its clients reconnect, and reach the replica.
                QmpServer replaced = attachment;
                attachment = newAttachment();
                replaced.close();
                failure = null;
                Thread.ofVirtual().name("colo-replica-" + name).start(() -> closeAtEnd(node));
                return node;
            } catch (IOException | RuntimeException e) {
                forgetReplica();
                throw e;
            }
        } finally {
            changing.release();
        }
    }

    /// Releases the disks of a replica that has failed, or whose monitor has received `quit`.
    private void closeAtEnd(ReplicaNode node) {
        String reason = "its monitor has received quit";
        try {
            node.awaitQuit();
        } catch (IOException | InterruptedException e) {
            reason = String.valueOf(e.getMessage());
        }
        changing.acquireUninterruptibly();
        try {
            if (node.equals(replica)) {
                LOG.error("{}: the replica on this host has stopped: {}; requests are forwarded", name, reason);
                try {
                    closeReplica(ReplicaNode::closeUnbounded);
                } finally {
                    failure = reason;
                }
            }
        } catch (IOException e) {
            LOG.warn("{}: {}", name, e.getMessage());
        } finally {
            changing.release();
        }
    }

    /// A way to end a replica.
    @FunctionalInterface
    interface Ending {
        void end(ReplicaNode node) throws IOException;
    }

    /// Ends the replica, if there is one.
    void stop(Ending ending) throws IOException {
        changing.acquireUninterruptibly();
        try {
            closeReplica(ending);
        } finally {
            changing.release();
        }
    }

    private void closeReplica(Ending ending) throws IOException {
        ReplicaNode node = replica;
        if (node == null) {
            return;
        }
        try {
            boolean ended = onPlatformThread(stopWait, () -> {
                        ending.end(node);
                        return true;
                    })
                    .isPresent();
            if (!ended) {
                LOG.warn("{}: the replica on this host is given up, because its disk hangs", name);
                node.abandon();
            }
        } finally {
            forgetReplica();
        }
    }

    void abandon() {
        stopWait.release();
    }

    private void forgetReplica() {
        replica = null;
        downSinceNanos = System.nanoTime();
    }

    /// Opens or closes files, and waits without reacting to interrupts. On a hung disk, a virtual thread would pin one
    /// of the few carriers that all volumes need.
    ///
    /// @param wait ends the wait early if another thread releases it. The result is then empty
    private static <T> Optional<T> onPlatformThread(Semaphore wait, Callable<T> work) throws IOException {
        FutureTask<T> task = new FutureTask<>(work);
        IoPool.start(() -> {
            task.run();
            wait.release();
        });
        wait.acquireUninterruptibly();
        return switch (task.state()) {
            case RUNNING, CANCELLED -> Optional.empty();
            case SUCCESS -> Optional.of(task.resultNow());
            case FAILED -> {
                if (task.exceptionNow() instanceof RuntimeException cause) {
                    throw cause;
                }
                throw task.exceptionNow() instanceof IOException cause ? cause : new IOException(task.exceptionNow());
            }
        };
    }

    /// Ends the replica, and then disconnects the clients.
    void close(Ending ending) throws IOException {
        changing.acquireUninterruptibly();
        try {
            closeReplica(ending);
        } finally {
            // A second call must not remove a new volume of the same name from the server.
            if (!closed) {
                closed = true;
                volume.close(() -> {});
                attachment.close();
            }
            changing.release();
        }
    }
}
