package dev.lockstep.repagent;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.Message.Volume;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.UUID;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

class MessageChannelTest {
    private static final UUID GENERATION = UUID.fromString("00112233-4455-6677-8899-aabbccddeeff");
    private static final ByteBuffer SECTOR = ByteBuffer.allocate(512).put(0, (byte) 7);

    private static final List<Message> ALL = List.of(
            new Message.Hello(1, GENERATION, 17, "vm1", 0),
            new Message.Welcome(1, GENERATION, 16, true, 0, 0),
            new Message.Refused("vm1 was recovered at the hub"),
            new Message.ReportVmVolumes(List.of(new Volume("V1", 2048), new Volume("größer", 1L << 40))),
            new Message.Hello(1, GENERATION, 17, "vm1", 99),
            new Message.Welcome(1, GENERATION, 16, false, -3, 4),
            new Message.Refused("any text", Message.Refused.RECOVERED),
            new Message.Refused("vm1 was recovered at the hub", Message.Refused.OTHER),
            new Message.HistoryReq("V1", 7),
            new Message.HistoryRes("V1", GENERATION, new Position(1, 2, 3), FileState.OTHER_DATA, DiskContent.DATA),
            new Message.StartProtect(3, "V1"),
            new Message.ProtectedWrite(3, 8, 1, 0, 18, SECTOR),
            new Message.ProtectedWrite(3, 8, 1 << 20, 0, 19, Message.NOTHING),
            new Message.RemoteIoReq(9, 64, 3, 128, true, Message.NOTHING),
            new Message.RemoteIoReq(9, 1, 3, 128, false, SECTOR),
            new Message.RemoteIoRes(9, -5, 3, 20, Message.NOTHING),
            new Message.RemoteIoRes(9, 0, 3, 20, SECTOR),
            new Message.Point(20, 1_700_000_000_000L, true, false, 65536, 1, 512, "upgrade", 0),
            new Message.Point(20, 1_700_000_000_000L, true, false, 0, 1, 0, "", -77),
            new Message.Ack(20, 1, 2, 3, true),
            new Message.Ack(20, 1_700_000_000_000L),
            new Message.StaleReq(),
            new Message.StaleRes(List.of(new Range(3, 0, 128, false), new Range(4, 1, 2, true))),
            new Message.HashReq(1, 3, 128, 128, ByteBuffer.allocate(32)),
            new Message.HashRes(1, 3, ByteBuffer.allocate(1)),
            new Message.Mark(true, "upgrade", false),
            new Message.Mark(false, "last", true),
            new Message.Handover(GENERATION),
            new Message.AgentShutdown());

    @Test
    void every_message_arrives_as_it_was_sent() throws IOException {
        assertEquals(
                Arrays.stream(Message.class.getPermittedSubclasses()).collect(Collectors.toSet()),
                ALL.stream().map(Message::getClass).collect(Collectors.toSet()));
        Wire wire = new Wire();
        try (MessageChannel sender = new MessageChannel(wire)) {
            for (Message message : ALL) {
                sender.write(message);
            }
            sender.flush();
        }
        try (MessageChannel receiver = new MessageChannel(wire.readBack())) {
            for (Message message : ALL) {
                assertEquals(message, receiver.read());
            }
            assertThrows(IOException.class, receiver::read);
        }
    }

    /// The example of the specification.
    @Test
    void the_bytes_are_those_of_the_specification() throws IOException {
        Wire wire = new Wire();
        try (MessageChannel sender = new MessageChannel(wire)) {
            sender.write(new Message.Hello(1, GENERATION, 17, "vm1", 0));
            sender.flush();
        }
        assertArrayEquals(
                HexFormat.of()
                        .parseHex("52455041400000002000000003000000010000000000000000112233445566778899aabbccddeeff"
                                + "1100000000000000766d31"),
                wire.written());
    }

    @Test
    void a_peer_that_sends_samples_needs_an_upgrade() {
        assertRefused("524550414b000000040000000e000000" + "01000000" + "0002000000000000ffffffff" + "5631", "upgrade");
        assertRefused("524550414c0000003800000002000000" + "00".repeat(40) + "01000000".repeat(4) + "5631", "upgrade");
    }

    @Test
    void invalid_input_is_rejected_with_a_reason() {
        assertRefused("16030102000100010000000000000000", "TLS");
        assertRefused("52455041020000002000000001000002", "invalid length");
        assertRefused("5245504102000000ffffffff00000000", "invalid length");
        assertRefused("52455041630000000000000000000000", "unknown message type");
        assertRefused("5245504144000000040000000000000001000000", "too short");
        assertRefused(
                "52455041020000002800000001000000030000000000000008000000000000000100000000000000"
                        + "1200000000000000000000000000000007",
                "1 bytes for 1 sectors");
        assertRefused("52455041030000000400000000000000ffffff00", "too short");
        assertRefused("52455041030000000400000000000000ffffffff", "-1 volumes");
    }

    private static void assertRefused(String hex, String reason) {
        MessageChannel receiver = new MessageChannel(new Wire(HexFormat.of().parseHex(hex)));
        String message =
                String.valueOf(assertThrows(IOException.class, receiver::read).getMessage());
        assertTrue(message.contains(reason), message);
    }
}
