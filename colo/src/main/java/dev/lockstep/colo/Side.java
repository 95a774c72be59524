package dev.lockstep.colo;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A running side of a pair: what its operator can ask of it. Every call blocks until the thing is
/// done and may come from any thread, several at once. A refusal is a [QmpException] whose sentence
/// says why and what to do.
public interface Side extends AutoCloseable {
    /// What a failover did.
    ///
    /// @param droppedBytes how many bytes of the primary's writes are gone
    /// @param lastHeardMs how long ago the primary was last heard; null if it never was
    record FailoverOutcome(long droppedBytes, @Nullable Long lastHeardMs) {}

    /// How long the guest was held at a checkpoint, in microseconds.
    ///
    /// @param totalMicros from the guest's gate shut to open again
    /// @param drainMicros until no request was in flight
    /// @param flushMicros both sides flushing what was written since they were flushed beforehand
    record Pause(long totalMicros, long drainMicros, long flushMicros) {
        @Override
        public String toString() {
            return "the guest was held for %d us: %d us draining, %d us flushing"
                    .formatted(totalMicros, drainMicros, flushMicros);
        }
    }

    /// A part of the disk.
    record Range(long offset, long length) {}

    /// What was found where both disks of a pair were compared.
    ///
    /// @param endBytes how far that went; the next comparison begins there
    record Verified(long endBytes, long diskBytes, List<Range> differing) {}

    /// This moment's picture. It never waits for I/O or for the peer.
    Status status();

    /// Runs a command of its monitor.
    default JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        throw SideQueries.unsupported(command);
    }

    /// Makes both sides hold the same point in time, or, on a secondary without a session, drops
    /// its own buffers. Refused on a secondary that is in a session.
    ///
    /// @return the new epoch
    long checkpoint() throws IOException, InterruptedException;

    /// Promotes a secondary. Its guest is not interrupted. Returns once that is durable and served;
    /// the buffers are committed behind it. Refused on a primary, and, unless forced, where it
    /// could lose what it must not.
    FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException;

    /// Pairs a primary that has no peer with a new secondary by a full copy, under its running
    /// guest. Returns once the copy has begun.
    ///
    /// @param force overwrite even a secondary that was promoted or is newer
    void resync(NbdUri secondary, Address secondaryMonitor, boolean force) throws IOException, InterruptedException;

    /// Starts a resync of the last peer of a degraded primary, or of its configured peer if it has had no
    /// other. Rejected if the node knows no peer.
    ///
    /// @param force overwrite even a secondary that was promoted or is newer
    default void resync(boolean force) throws IOException, InterruptedException {
        throw SideQueries.unsupported("colo-resync without a secondary");
    }

    /// Compares both disks of a running pair from an offset on, for about a second. Refused on a
    /// secondary.
    ///
    /// @param repair give the secondary what this side holds where they differ
    default Verified verify(long offset, boolean repair) throws IOException {
        throw SideQueries.unsupported("colo-verify");
    }

    /// Has the other side of a pair lead, and follows it. Returns once that has begun, with which
    /// this side's exports and monitor end; they come back. Refused where the sides do not settle
    /// who leads, and on one that follows.
    default void switchover() throws IOException {
        throw SideQueries.unsupported("colo-switchover");
    }

    /// Makes a disk at least so long: on both sides if this one leads. Returns once that has begun,
    /// with which exports and monitors end; they come back, and whoever asks again hears how it went.
    /// Refused where the sides do not settle who leads.
    ///
    /// @param disk its name; empty for a lone one
    /// @return how long it is here at this moment
    default long grow(String disk, long bytes) throws IOException, InterruptedException {
        throw SideQueries.unsupported("colo-grow");
    }

    /// The caller states that the secondary is gone: a primary goes on alone, even one that was
    /// told to hold its guest's writes. Refused on a secondary.
    void goAlone() throws IOException, InterruptedException;

    /// How long this side's guest was held when it last took a checkpoint as the primary. Refused
    /// on a secondary.
    Pause lastPause() throws QmpException;

    /// The guest's export of each disk, with the port it got.
    /// An implementation overrides this method or [#guestExport].
    default List<NbdUri> guestExports() {
        return List.of(guestExport());
    }

    /// Waits until a client of the monitor has said `quit`, or until this side can do nothing more.
    ///
    /// @throws IOException with one sentence in the latter case
    void awaitQuit() throws IOException, InterruptedException;

    /// Stops cleanly: flushes, stores, tells the peer, closes every listener.
    @Override
    void close() throws IOException;

    /// An entry of `query-block-exports`.
    ///
    /// @deprecated use [#execute]
    @Deprecated
    record ExportInfo(String id, String nodeName, boolean shuttingDown) {}

    /// An entry of `query-named-block-nodes`.
    ///
    /// @deprecated use [#execute]
    @Deprecated
    record NodeInfo(
            String name,
            String driver,
            String file,
            long sizeBytes,
            CacheMode cache,
            @Nullable String backing) {}

    /// Lists the exports.
    ///
    /// @deprecated execute `query-block-exports`
    @Deprecated
    default List<ExportInfo> exports() {
        return SideQueries.exports(this);
    }

    /// Lists the nodes of the block graph.
    ///
    /// @deprecated execute `query-named-block-nodes`
    @Deprecated
    default List<NodeInfo> nodes() {
        return SideQueries.nodes(this);
    }

    /// Returns the export of the first disk.
    ///
    /// @deprecated use [#guestExports]
    @Deprecated
    default NbdUri guestExport() {
        return guestExports().getFirst();
    }

    /// Makes [#awaitQuit] return, as the monitor's `quit` does.
    default void quit() {
        JsonNode _ = SideQueries.execute(this, "quit");
    }
}
