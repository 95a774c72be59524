package dev.lockstep.nbd.server.transmission;

import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_FUA;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLUSH;
import static dev.lockstep.nbd.NbdProtocol.CMD_WRITE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.HeaderStyle;
import io.netty.buffer.Unpooled;
import java.util.List;
import org.junit.jupiter.api.Test;

class RequestTest {
    private final SimulatedDrive drive = new SimulatedDrive("drive");
    private final Connection connection =
            new Connection(new Gate(drive.sparseFile(4096)), new Replies(HeaderStyle.EXTENDED), 1, false);

    private record Connection(Gate gate, Replies replies, int blockBytes, boolean isGone) implements Request.Owner {
        @Override
        public SiteSession site() {
            throw new UnsupportedOperationException();
        }

        @Override
        public void pieceEnded(int error, String message, long failedAt) {}

        @Override
        public void completed(Request request) {}
    }

    private Request request(int type, int flags) {
        RequestHeader header = new RequestHeader();
        header.type = type;
        header.flags = flags;
        header.length = 512;
        return new Request(
                header, header.length, List.of(), 0, null, Unpooled.wrappedBuffer(new byte[512]), connection);
    }

    @Test
    void a_write_succeeds_only_once_it_has_run() {
        Request write = request(CMD_WRITE, 0);
        drive.set(Fault.DECLINES);
        assertFalse(write.writeCached());
        assertFalse(write.hasSucceeded());

        write.run();
        assertTrue(write.hasSucceeded());
    }

    @Test
    void a_shared_flush_completes_only_the_writes_that_were_stored() {
        Request stored = request(CMD_WRITE, CMD_FLAG_FUA);
        Request failed = request(CMD_WRITE, CMD_FLAG_FUA);
        Request skipped = request(CMD_WRITE, CMD_FLAG_FUA);
        Request flush = request(CMD_FLUSH, 0);
        assertTrue(stored.writeCached());
        assertFalse(stored.hasSucceeded());
        drive.set(Fault.FAILS_WRITES);
        assertTrue(failed.writeCached());

        List<Request> batch = List.of(stored, failed, skipped, flush);
        Request.flushTogether(batch);

        assertEquals(
                List.of(stored, flush),
                batch.stream().filter(Request::hasSucceeded).toList());
    }
}
