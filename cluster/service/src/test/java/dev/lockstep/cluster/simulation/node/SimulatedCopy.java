package dev.lockstep.cluster.simulation.node;

import dev.lockstep.colo.disk.ReplicaCopy;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;

/// The copy of a replica to another drive. It takes the time that the rebuild rate allows, and is made at its end.
final class SimulatedCopy implements ReplicaCopy {
    private static final Duration FINISH_TIME = Duration.ofMillis(200);

    private final SimulatedReplica replica;
    private final Nodes.CopySetup setup;
    private final Image target;
    private final long size;
    private final long beganNanos = Time.nanos();
    private long copiedBytes;
    private boolean closed;

    SimulatedCopy(SimulatedReplica replica, Nodes.CopySetup setup) {
        this.replica = replica;
        this.setup = setup;
        size = replica.stored.size;
        target = new Image(
                replica.fabric,
                replica.host.name,
                setup.image().resolve("../..").normalize().toString());
    }

    private void check() throws IOException {
        setup.space().admit(0);
        target.requireSpace();
        if (closed || replica.stored.size != size) {
            throw new IOException(closed ? "the copy has been cancelled" : "the disk has been resized");
        }
    }

    @Override
    public boolean isReady() throws IOException {
        check();
        long rate = replica.host.rebuildRate;
        long dueBytes =
                rate == 0 ? size : Math.min(size, rate * Time.since(beganNanos).toSeconds());
        // A simulated replica takes 1 MiB, whatever its size.
        long written = Math.max(copiedBytes, (dueBytes << 20) / size);
        setup.space().admit(written - copiedBytes);
        copiedBytes = written;
        return Time.since(beganNanos).toSeconds() > (rate == 0 ? 0 : size / rate);
    }

    @Override
    public void finish() throws IOException, InterruptedException {
        Time.sleep(FINISH_TIME);
        check();
        if (!replica.isEnded() || !replica.stored.exists()) {
            throw new IOException("the replica has not stopped, or has been deleted");
        }
        replica.fabric.copy(replica.stored, setup.image());
        replica.log("has been copied to " + setup.image());
        Time.sleep(FINISH_TIME);
    }

    @Override
    public boolean hasEnded() {
        return closed;
    }

    @Override
    public void close() {
        closed = true;
    }
}
