package dev.lockstep.colo.history;

import dev.lockstep.block.journal.SegmentSource;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.block.journal.SnapshotExport;
import dev.lockstep.block.journal.SnapshotScrub;
import dev.lockstep.block.journal.SnapshotScrub.Piece;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.List;
import java.util.function.LongConsumer;

/// The monitor commands with which the other members copy, verify and repair a member's snapshots. They keep no state.
public final class HistoryCommands {
    static final String PARTS = "x-history-parts";
    static final String READ_SEGMENT = "x-history-read-segment";
    static final String VERIFY_SEGMENT = "x-history-verify-segment";
    static final String SURVEY = "x-history-survey";
    static final String CHECK = "x-history-check";
    static final String READ = "x-history-read";
    static final String PATCH = "x-history-patch";

    record Parts(List<SegmentSource.Part> parts) {}

    record InSegment(long number, long offset) {}

    record From(long offset) {}

    record Check(long offset, long end, List<Piece> pieces) {}

    record Patch(String snapshot, long offset, String data) {}

    /// Bytes in base64.
    record Data(String data) {
        static Data of(ByteBuffer bytes) {
            return new Data(StandardCharsets.ISO_8859_1
                    .decode(Base64.getEncoder().encode(bytes.duplicate()))
                    .toString());
        }

        ByteBuffer bytes() {
            return ByteBuffer.wrap(Base64.getDecoder().decode(data));
        }
    }

    private HistoryCommands() {}

    /// Returns the commands for a member's journal.
    ///
    /// @param limit waits until a transfer may send a number of bytes
    public static List<Command<?>> of(SnapshotDevice device, LongConsumer limit) {
        SnapshotExport export = new SnapshotExport(device);
        SnapshotScrub scrub = new SnapshotScrub(device);
        return List.of(
                Command.query(PARTS, "Lists the segments of the snapshots.", _ -> Json.of(new Parts(export.parts()))),
                new Command<>(READ_SEGMENT, "Reads from the file of a segment.", InSegment.class, it -> {
                    Data reply = Data.of(export.read(it.number, it.offset));
                    limit.accept(reply.data.length());
                    return Json.of(reply);
                }),
                Command.action(VERIFY_SEGMENT, "Verifies a segment.", InSegment.class, it -> export.verify(it.number)),
                new Command<>(
                        SURVEY,
                        "Lists the saved ranges for a step of a verification.",
                        From.class,
                        it -> Json.of(scrub.survey(Math.max(0, it.offset)))),
                new Command<>(
                        CHECK,
                        "Verifies segments, and returns the checksums of ranges of snapshots.",
                        Check.class,
                        it -> Json.of(scrub.check(it.offset, it.end, it.pieces))),
                new Command<>(READ, "Reads from a snapshot.", Piece.class, it -> Json.of(Data.of(scrub.read(it)))),
                Command.action(
                        PATCH,
                        "Corrects a range of a snapshot.",
                        Patch.class,
                        it -> scrub.patch(it.snapshot, it.offset, new Data(it.data).bytes())));
    }
}
