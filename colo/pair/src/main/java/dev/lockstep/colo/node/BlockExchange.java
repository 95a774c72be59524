package dev.lockstep.colo.node;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.BlockSource;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.Snapshot;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.integrity.BlockLink;
import dev.lockstep.colo.integrity.BlockRelay;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.PrimaryExecutor;
import dev.lockstep.colo.protocol.LinkJson;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Base64;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The monitor commands with which nodes repair each other's bad blocks, and their client. Thread-safe.
///
/// `x-block-find` asks for a block by its checksum. It waits for no write, so any reader on any member can use it.
/// `x-block-resend` has the primary rewrite blocks on a secondary that cannot recognise the right data.
final class BlockExchange implements BlockSource {
    /// The longest range of `x-block-resend`.
    static final int RESEND_BYTES_MAX = 256 << 10;

    private static final String FIND = "x-block-find";
    private static final String RESEND = "x-block-resend";
    private static final Duration TIMEOUT_MAX = Duration.ofSeconds(5);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Bound while a member's request is answered, so that two members with the same bad block do not ask in a circle.
    private static final ScopedValue<Boolean> ANSWERING = ScopedValue.newInstance();

    /// @param snapshot a snapshot that shares the block with the asking member's image, or empty. It still has
    ///     the block if a write in flight has already replaced it here
    record Find(long offset, long checksum, String snapshot) {}

    record Resend(String member, long offset, long length) {}

    private final NodeExecutor executor;
    private final ColoMonitor monitor;
    private final BlockRelay relay;
    private final Semaphore relaying = new Semaphore(1);

    /// Short enough that silent members do not make the waiting read count as a hung disk.
    private final Duration timeout;

    private volatile boolean keepsCheckpoint;

    BlockExchange(NodeExecutor executor, ColoMonitor monitor, Duration ioTimeout) {
        this.monitor = monitor;
        this.executor = executor;
        timeout = Collections.min(List.of(TIMEOUT_MAX, ioTimeout.dividedBy(6)));
        relay = new BlockRelay(timeout);
    }

    List<Command<?>> commands() {
        return List.of(
                new Command<>(
                        FIND,
                        "Returns a block if it has a given checksum.",
                        Find.class,
                        it -> Json.object()
                                .put(
                                        "data",
                                        Base64.getEncoder()
                                                .encodeToString(ScopedValue.where(ANSWERING, true)
                                                        .call(() -> find(it))))),
                Command.action(RESEND, "Rewrites bad blocks of a secondary.", Resend.class, this::resend),
                relay.command());
    }

    /// Returns the block, or no bytes.
    private byte[] find(Find wanted) throws BlockException {
        if (!executor.actor().node().isCurrent()) {
            return new byte[0];
        }
        byte[] block = read(executor.image(), wanted);
        Optional<SnapshotDevice> journal = executor.journal().device();
        // A snapshot that shares the block would read the image on another thread, which would ask the members back.
        if (block.length > 0
                || journal.stream()
                        .filter(it -> it.isSaved(wanted.offset, 1))
                        .flatMap(it -> it.list().stream())
                        .noneMatch(it -> it.id().equals(wanted.snapshot))) {
            return block;
        }
        try (BlockDevice snapshot = journal.orElseThrow().view(wanted.snapshot)) {
            return read(snapshot, wanted);
        }
    }

    private static byte[] read(BlockDevice disk, Find wanted) throws BlockException {
        byte[] block = new byte[Math.clamp(disk.size() - wanted.offset, 0, BLOCK_BYTES)];
        return BadBlock.tryRead(new Gate(disk)::read, wanted.offset, ByteBuffer.wrap(block))
                        && ChecksumFile.matches((int) wanted.checksum, ByteBuffer.wrap(block), 0)
                ? block
                : new byte[0];
    }

    private void resend(Resend request) throws IOException {
        PrimaryExecutor primary = executor.path().primary();
        if (primary == null) {
            throw new QmpException("this node is a secondary; run the command on the primary");
        }
        if (request.offset % BLOCK_BYTES != 0 || request.length <= 0 || request.length > RESEND_BYTES_MAX) {
            throw new QmpException("give 1 to %d bytes that begin at a block of 4 KiB".formatted(RESEND_BYTES_MAX));
        }
        primary.resend(request.member, request.offset, (int) request.length);
    }

    @Override
    public Map<Long, ByteBuffer> fetch(Map<Long, Integer> checksums) {
        Map<Long, ByteBuffer> found = new HashMap<>();
        ReplicaState node = executor.actor().node();
        if (ANSWERING.isBound() || !node.isCurrent()) {
            return found;
        }
        for (String holder : holders(node)) {
            if (found.size() < checksums.size()) {
                call(holder, client -> fetch(client, checksums, found));
            }
        }
        return found;
    }

    /// A secondary with a checkpoint reads its disk for its guest and its before-images, which cannot wait until the
    /// primary compares or resends a block. The primary's disk changes only after the secondary has replied.
    @Override
    public boolean isAuthoritative() {
        return keepsCheckpoint && !relay.isIgnored();
    }

    /// Receives each state of the node. It does not block.
    void installed(ReplicaState node) {
        keepsCheckpoint = node.role() == Role.SECONDARY && node.mode() != Mode.SYNC && node.state() == State.RUNNING;
    }

    private static List<String> holders(ReplicaState node) {
        if (!node.hasMembers()) {
            return node.state() == State.RUNNING ? List.of(Member.PEER) : List.of();
        }
        return node.members().stream()
                .filter(it -> it.promotable() && it.condition() != MemberStatus.Condition.DISCONNECTED)
                .sorted(Comparator.comparing(it -> !it.primary()))
                .map(it -> it.member().name())
                .toList();
    }

    private void fetch(BlockLink client, Map<Long, Integer> checksums, Map<Long, ByteBuffer> found)
            throws IOException, InterruptedException {
        for (Map.Entry<Long, Integer> block : checksums.entrySet()) {
            long offset = block.getKey();
            if (!found.containsKey(offset)) {
                Find request = new Find(offset, Integer.toUnsignedLong(block.getValue()), sharingSnapshot(offset));
                byte[] data = LinkJson.binary(client.execute(FIND, Json.of(request)), "data");
                if (data.length > 0 && data.length <= BLOCK_BYTES) {
                    found.put(offset, ByteBuffer.wrap(data));
                }
            }
        }
    }

    private String sharingSnapshot(long offset) {
        return executor.journal().device().stream()
                .filter(journal -> !journal.isSaved(offset, 1))
                .flatMap(journal -> journal.list().reversed().stream())
                .map(Snapshot::id)
                .findFirst()
                .orElse("");
    }

    /// Asks the primary to rewrite a range of this secondary.
    void requestResend(ReplicaState node, long offset, int length) {
        Resend request = new Resend(node.hasMembers() ? node.name().orElseThrow() : Member.PEER, offset, length);
        call(
                node.membership().map(Membership::primary).orElse(Member.PEER),
                client -> client.execute(RESEND, Json.of(request)));
    }

    /// Whether this secondary has a request that its primary must collect.
    boolean hasRelayedRequests() {
        return relay.hasCommands();
    }

    /// Begins to answer the requests of a pair's secondary. It does not block.
    void answerRelayedRequests() {
        if (relaying.tryAcquire()) {
            Thread.ofVirtual().name("colo-block-relay").start(() -> {
                try {
                    call(Member.PEER, secondary -> BlockRelay.serve(secondary, this::answer));
                } finally {
                    relaying.release();
                }
            });
        }
    }

    private JsonNode answer(String command, ObjectNode arguments) throws IOException, InterruptedException {
        if (!command.equals(FIND) && !command.equals(RESEND)) {
            throw new IOException("'%s' is not a request for blocks".formatted(command));
        }
        return monitor.execute(command, arguments);
    }

    private interface Calls {
        void run(BlockLink client) throws IOException, InterruptedException;
    }

    /// Runs commands on another member. A failure leaves the blocks bad, and a later attempt may succeed.
    private void call(String member, Calls calls) {
        Optional<Peer> peer = executor.peer().peer(member);
        ReplicaState node = executor.actor().node();
        try {
            if (!node.hasMembers() && node.role() == Role.SECONDARY) {
                calls.run(relay);
            } else if (peer.isPresent()) {
                try (QmpClient client = peer.get().connect(timeout, new QmpClient.Listener() {})) {
                    calls.run((command, arguments) -> client.execute(command, arguments, timeout));
                }
            }
        } catch (IOException e) {
            LOG.debug("cannot repair blocks from {}: {}", member, e.getMessage());
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
