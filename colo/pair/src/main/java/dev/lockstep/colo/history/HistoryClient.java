package dev.lockstep.colo.history;

import dev.lockstep.block.journal.SegmentSource;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.block.journal.SnapshotScrub;
import dev.lockstep.block.journal.SnapshotScrub.Piece;
import dev.lockstep.colo.history.HistoryCommands.Data;
import dev.lockstep.colo.history.HistoryCommands.InSegment;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.node.ObjectNode;

/// Runs the [HistoryCommands] of one member. Not thread-safe.
final class HistoryClient implements SegmentSource, AutoCloseable {
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(5);

    /// A command may read a whole segment from a busy disk.
    private static final Duration COMMAND_TIMEOUT = Duration.ofSeconds(60);

    private static final JsonMapper REPLIES = JsonMapper.builderWithJackson2Defaults()
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .enable(DeserializationFeature.FAIL_ON_NULL_CREATOR_PROPERTIES)
            .build();

    private interface Monitor {
        JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException;
    }

    private final Monitor monitor;
    private final Runnable disconnect;

    private HistoryClient(Monitor monitor, Runnable disconnect) {
        this.monitor = monitor;
        this.disconnect = disconnect;
    }

    static HistoryClient connect(Peer member) throws IOException, InterruptedException {
        QmpClient client = member.connect(CONNECT_TIMEOUT, new QmpClient.Listener() {});
        return new HistoryClient(
                (command, arguments) -> client.execute(command, arguments, COMMAND_TIMEOUT), client::close);
    }

    /// Returns a client of this node's own journal.
    static HistoryClient local(SnapshotDevice device) {
        List<Command<?>> commands = HistoryCommands.of(device, _ -> {});
        return new HistoryClient(
                (name, arguments) -> commands.stream()
                        .filter(command -> command.name().equals(name))
                        .findAny()
                        .orElseThrow()
                        .execute(arguments),
                () -> {});
    }

    private <T> T call(String command, ObjectNode arguments, Class<T> reply) throws IOException, InterruptedException {
        try {
            return REPLIES.treeToValue(monitor.execute(command, arguments), reply);
        } catch (JacksonException e) {
            throw new IOException("the reply to %s is invalid: %s".formatted(command, e.getOriginalMessage()), e);
        }
    }

    private ByteBuffer data(String command, Record arguments) throws IOException, InterruptedException {
        try {
            return call(command, Json.of(arguments), Data.class).bytes();
        } catch (IllegalArgumentException e) {
            throw new IOException("the reply to %s is not base64".formatted(command), e);
        }
    }

    @Override
    public List<Part> parts() throws IOException, InterruptedException {
        return call(HistoryCommands.PARTS, Json.object(), HistoryCommands.Parts.class)
                .parts();
    }

    @Override
    public ByteBuffer read(long number, long offset) throws IOException, InterruptedException {
        return data(HistoryCommands.READ_SEGMENT, new InSegment(number, offset));
    }

    @Override
    public void verify(long number) throws IOException, InterruptedException {
        JsonNode _ = monitor.execute(HistoryCommands.VERIFY_SEGMENT, Json.of(new InSegment(number, 0)));
    }

    SnapshotScrub.Survey survey(long offset) throws IOException, InterruptedException {
        return call(HistoryCommands.SURVEY, Json.of(new HistoryCommands.From(offset)), SnapshotScrub.Survey.class);
    }

    SnapshotScrub.Findings check(long offset, long end, List<Piece> pieces) throws IOException, InterruptedException {
        SnapshotScrub.Findings findings = call(
                HistoryCommands.CHECK,
                Json.of(new HistoryCommands.Check(offset, end, pieces)),
                SnapshotScrub.Findings.class);
        if (findings.checksums().size() != pieces.size()) {
            throw new IOException("the reply to %s has the wrong number of checksums".formatted(HistoryCommands.CHECK));
        }
        return findings;
    }

    /// Overwrites a piece of another member's snapshot with this member's.
    void copy(Piece piece, HistoryClient target) throws IOException, InterruptedException {
        long end = piece.offset() + piece.length();
        for (long at = piece.offset(); at < end; at += SnapshotScrub.PATCH_BYTES_MAX) {
            Piece part = new Piece(piece.snapshot(), at, Math.min(SnapshotScrub.PATCH_BYTES_MAX, end - at));
            String data = call(HistoryCommands.READ, Json.of(part), Data.class).data();
            JsonNode _ = target.monitor.execute(
                    HistoryCommands.PATCH, Json.of(new HistoryCommands.Patch(piece.snapshot(), at, data)));
        }
    }

    @Override
    public void close() {
        disconnect.run();
    }
}
