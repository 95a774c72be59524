package dev.lockstep.colo.node;

import dev.lockstep.colo.volume.HostVolume;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.InstantSource;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One volume of a [NodeHost], and its replica on that host if there is one. Thread-safe.
final class HostedVolume {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final String name;
    private final HostVolume volume;

    /// The volume's monitor while there is no replica.
    private final QmpServer attachment = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());

    /// Lets one thread at a time start or stop the replica.
    private final Semaphore changing = new Semaphore(1);

    private volatile @Nullable ReplicaNode replica;
    private volatile @Nullable String failure;

    /// Guarded by `changing`.
    private boolean closed;

    HostedVolume(String name, HostVolume volume) {
        this.name = name;
        this.volume = volume;
        volume.commands(() -> failure).forEach(command -> command.register(attachment));
        volume.forward();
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

    ReplicaNode start(NodeOptions options, NodeHost.Hosting hosting) throws IOException, InterruptedException {
        changing.acquire();
        try {
            if (closed || replica != null) {
                throw new IOException("cannot start a replica of '%s': %s"
                        .formatted(name, closed ? "the volume has been detached" : "this host already runs one"));
            }
            try {
                ReplicaNode node = ReplicaNode.start(options, hosting, starting -> {
                    replica = starting;
                    return starting;
                });
                failure = null;
                Thread.ofVirtual().name("colo-replica-" + name).start(() -> closeAtEnd(node));
                return node;
            } catch (IOException | InterruptedException | RuntimeException e) {
                replica = null;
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
                    closeReplica(ReplicaNode::close);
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
        try {
            if (node != null) {
                ending.end(node);
            }
        } finally {
            replica = null;
        }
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
