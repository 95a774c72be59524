package dev.lockstep.nbd.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.ReceivedRequest;
import dev.lockstep.nbd.ReceivedRequest.Command;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import java.util.List;
import org.junit.jupiter.api.Test;

/// Tests that [TestServer#requests] lists every request that clients sent, whatever its outcome.
class ReceivedRequestsTest {
    @Test
    @WithNbdServer(size = 4 << 20, without = Degradation.NO_STRUCTURED, faults = "read,nth=1,error=EIO")
    void requests_are_listed_as_sent_even_if_a_fault_hits_them(TestServer server) throws Exception {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(server.uri()))) {
            disk.write(512, ByteBuffer.allocate(2 << 20), WriteFlag.DURABLE);
            assertThrows(BlockException.class, () -> disk.read(7, ByteBuffer.allocate(9)));
            disk.zero(4096, 8192, WriteFlag.UNMAP);
            disk.discard(0, 512);
            disk.flush();
            assertEquals(
                    List.of(
                            new ReceivedRequest("", Command.WRITE, 512, 2 << 20, NbdProtocol.CMD_FLAG_FUA),
                            new ReceivedRequest("", Command.READ, 7, 9, 0),
                            new ReceivedRequest("", Command.WRITE_ZEROES, 4096, 8192, 0),
                            new ReceivedRequest("", Command.TRIM, 0, 512, 0),
                            new ReceivedRequest("", Command.FLUSH, 0, 0, 0)),
                    server.requests());
            assertTrue(server.requests(Command.WRITE).getFirst().fua());

            server.clearRequests();
            assertEquals(List.of(), server.requests());
        }
    }

    @Test
    @WithNbdServer(size = 4096)
    void a_rejected_request_is_listed(TestServer server) throws Exception {
        try (Socket socket = new Socket()) {
            socket.connect(server.uri().address().socketAddress());
            // The client's flags and NBD_OPT_EXPORT_NAME, and then a read beyond the end.
            socket.getOutputStream()
                    .write(HexFormat.of()
                            .parseHex("00000003" + "49484156454f5054" + "00000001" + "00000000" + "25609513"
                                    + "00000000" + "0000000000000001" + "0000000000001000" + "00000200"));
            assertEquals(18 + 10 + 16, socket.getInputStream().readNBytes(18 + 10 + 16).length);
            assertEquals(List.of(new ReceivedRequest("", Command.READ, 4096, 512, 0)), server.requests());
        }
    }
}
