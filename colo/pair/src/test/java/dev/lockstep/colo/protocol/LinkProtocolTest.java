package dev.lockstep.colo.protocol;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ModeChoice;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.SnapshotPhase;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.Duration;
import java.time.InstantSource;
import java.util.ArrayDeque;
import java.util.BitSet;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Sends every link protocol message and its reply through a real monitor.
class LinkProtocolTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final Nonce A = new Nonce(0x1234, -5);
    private static final Nonce B = new Nonce(Long.MIN_VALUE, 7);
    private static final Identity IDENTITY = new Identity(A, B, List.of(A, B), 42);
    private static final DurableRecord RECORD = new DurableRecord(Standing.FAILING_OVER, IDENTITY, true, false);

    private final QmpServer server = new QmpServer(new QmpServer.Version(1, 0, 0), InstantSource.system());
    private final Deque<Message.Request> asked = new ArrayDeque<>();
    private final Deque<Message.Reply> replies = new ArrayDeque<>();
    private final AtomicReference<Nonce> lastHeartbeat = new AtomicReference<>(A);
    private final AtomicReference<IOException> failure = new AtomicReference<>(new IOException("not today"));
    private QmpClient client;

    private static final BufferUse USE = new BufferUse(30, 100);
    private static final LinkProtocol.Common COMMON = new LinkProtocol.Common("vm1", 1 << 20);

    @BeforeEach
    void connect() throws Exception {
        LinkProtocol.commands(new LinkProtocol.Receiver() {
                    @Override
                    public Message.Reply call(Message.Request request) throws IOException {
                        asked.add(request);
                        if (replies.isEmpty()) {
                            throw failure.get();
                        }
                        return replies.remove();
                    }

                    @Override
                    public boolean heard(Nonce session, @Nullable Caller caller) {
                        lastHeartbeat.set(session);
                        return false;
                    }

                    @Override
                    public Optional<BufferUse> buffers() {
                        return Optional.of(USE);
                    }

                    @Override
                    public LinkProtocol.Common common() {
                        return COMMON;
                    }
                })
                .forEach(command -> command.register(server));
        Address address = server.listen(Address.parse("127.0.0.1:0"));
        client = QmpClient.connect(address, TIMEOUT, new QmpClient.Listener() {});
    }

    @AfterEach
    void close() throws Exception {
        client.close();
        server.close();
    }

    @Test
    void every_request_and_reply_arrives_as_it_was_sent() throws Exception {
        Message.Details details = new Message.Details(
                new ModeChoice(Mode.SYNC, ModeChoice.Source.EXPLICIT),
                2_000_000_000L,
                Optional.of(new Ownership(3, B)),
                true,
                true,
                12,
                DiskContent.CHECKING);
        check(
                Message.Query.BEFORE_JOIN,
                new Message.Known(Optional.of(RECORD), A, true, false, Optional.empty(), details, Optional.empty()));
        check(
                Message.Query.BEFORE_JOIN,
                new Message.Known(
                        Optional.empty(),
                        B,
                        false,
                        true,
                        Optional.of(new Diverged(A, BitSet.valueOf(new long[] {5, 1 << 20}))),
                        details,
                        Optional.empty()));
        check(new Message.Stamp(A, 13), new Message.Acknowledged());
        check(new Message.Stopping(A), new Message.Acknowledged());
        Membership reverting = Membership.first("a", List.of(new Member("a", "a:1", "a:2")), 0)
                .with(new Membership.Snapshots(2, Optional.of(B)));
        check(new Message.Announce(A, reverting), new Message.Acknowledged());
        check(new Message.TakeSnapshot(A, 7, SnapshotPhase.CUT, B, Optional.of("b")), new Message.Acknowledged());
        check(new Message.CutAnchor(A, "b", "c"), new Message.Acknowledged());
        check(new Message.ListSnapshots(), new Message.SnapshotList(List.of(A, B), Optional.of(A)));
        check(new Message.TakeOver(A, 4, true), new Message.Acknowledged());
        check(new Message.SetOwner(A, new Ownership(7, B)), new Message.Acknowledged());
        for (SyncMode sync : SyncMode.values()) {
            check(
                    new Message.Join(
                            A, B, Optional.of(RECORD), sync, true, IDENTITY, Optional.empty(), Optional.empty()),
                    new Message.Joined(A));
        }
        check(
                new Message.Join(
                        A, B, Optional.empty(), SyncMode.FULL, false, IDENTITY, Optional.empty(), Optional.empty()),
                new Message.Joined(B));
        check(new Message.Checkpoint(A, B, 3), new Message.Checkpointed(3));
        check(new Message.PeerStale(IDENTITY), new Message.Acknowledged());
        check(new Message.Leave(A, B, 9), new Message.Checkpointed(9));
    }

    private void check(Message.Request request, Message.Reply reply) throws Exception {
        replies.add(reply);
        LinkProtocol.Call command = LinkProtocol.encode(request);
        var value = client.execute(command.name(), command.arguments(), TIMEOUT);
        assertEquals(request, asked.remove());
        assertEquals(reply, LinkProtocol.decodeReply(request, value));
        if (request instanceof Message.Query) {
            assertEquals(COMMON, LinkProtocol.common(value));
        }
    }

    @Test
    void a_rejection_carries_its_reason_and_a_heartbeat_is_received() throws Exception {
        LinkProtocol.Call command = LinkProtocol.encode(new Message.Leave(A, B, 9));
        QmpException refusal =
                assertThrows(QmpException.class, () -> client.execute(command.name(), command.arguments(), TIMEOUT));
        assertEquals("not today", refusal.description());
        JsonNode tickReply = client.execute(LinkProtocol.TICK, LinkProtocol.tick(B), TIMEOUT);
        assertEquals(Optional.of(USE), LinkProtocol.bufferUse(tickReply));
        assertEquals(Optional.empty(), LinkProtocol.bufferUse(Json.object()));
        assertEquals(B, lastHeartbeat.get());
        assertFalse(LinkProtocol.confirms(tickReply));
    }

    @Test
    void a_refusal_has_only_a_known_code() {
        assertEquals(
                new Refusal(Refusal.Code.SPLIT_BRAIN, "both served"),
                LinkProtocol.refusal("both served [split-brain]"));
        assertEquals(Refusal.of("no [such-code]"), LinkProtocol.refusal("no [such-code]"));
    }

    /// The descriptions are those that release 754cf931 sends and parses.
    @ParameterizedTest
    @CsvSource({
        "PEER_IS_PRIMARY, no [peer-is-primary]",
        "SPLIT_BRAIN, no [split-brain]",
        "SESSION_OVER, no [session-over]",
        "DISK_FAILED, no [disk-failed]",
        "OTHER, no"
    })
    void a_refusal_is_sent_and_read_in_its_released_form(Refusal.Code code, String description) {
        Refusal refusal = new Refusal(code, "no");
        failure.set(new RejectedException(refusal));
        LinkProtocol.Call query = LinkProtocol.encode(Message.Query.RECORD_ONLY);

        QmpException sent = assertThrows(QmpException.class, () -> server.execute(query.name(), query.arguments()));

        assertEquals(description, sent.description());
        assertEquals(refusal, LinkProtocol.refusal(description));
    }

    @Test
    void malformed_messages_are_rejected() {
        for (String arguments : List.of(
                "{'identity': {}}",
                "{'identity': {'pair': 'x', 'generation': 'y', 'ancestors': [], 'epoch': 1}}",
                "{'identity': {'pair': 1, 'generation': 2, 'epoch': -1}}")) {
            assertThrows(
                    QmpException.class,
                    () -> client.execute("colo-peer-stale", (ObjectNode) Json.parse(arguments), TIMEOUT));
        }
        assertEquals(0, asked.size());
    }
}
