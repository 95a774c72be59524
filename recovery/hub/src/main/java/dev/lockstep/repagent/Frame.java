package dev.lockstep.repagent;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.Message.Volume;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;

/// The encoded form of a [Message]: fixed-size fields in the command, and everything of variable length in the
/// data.
///
/// @param command little-endian, between position and limit
/// @param data between position and limit
record Frame(int number, ByteBuffer command, ByteBuffer data) {
    /// The zeroes in `HISTORY_RES` between the position and the state of the files.
    private static final int RESERVED_BYTES = 16;

    private static final int RANGE_BYTES = 4 * Long.BYTES;

    /// The buffer size for a command. Every command of this version fits.
    private static final int COMMAND_BYTES = 72;

    /// On the wire, the states are numbered from 1.
    private static final List<FileState> FILE_STATES = List.of(FileState.values());

    private static final List<DiskContent> CONTENTS = List.of(DiskContent.values());

    static Frame of(Message message) {
        ByteBuffer command = littleEndian(COMMAND_BYTES);
        putCommand(command, message);
        return new Frame(number(message), command.flip(), data(message).duplicate());
    }

    /// Appends the header and the command to a little-endian buffer, and returns that buffer.
    ByteBuffer putHead(ByteBuffer to) {
        to.putInt(Protocol.MAGIC).putInt(number);
        return to.putInt(command.remaining()).putInt(data.remaining()).put(command);
    }

    private static int number(Message message) {
        return switch (message) {
            case Message.ProtectedWrite _ -> Protocol.PROTECTED_WRITE;
            case Message.ReportVmVolumes _ -> Protocol.REPORT_VM_VOLUMES;
            case Message.StartProtect _ -> Protocol.START_PROTECT;
            case Message.RemoteIoReq _ -> Protocol.REMOTE_IO_REQ;
            case Message.RemoteIoRes _ -> Protocol.REMOTE_IO_RES;
            case Message.AgentShutdown _ -> Protocol.AGENT_SHUTDOWN;
            case Message.Hello _ -> Protocol.HELLO;
            case Message.Welcome _ -> Protocol.WELCOME;
            case Message.Refused _ -> Protocol.REFUSED;
            case Message.Point _ -> Protocol.POINT;
            case Message.Ack _ -> Protocol.ACK;
            case Message.StaleReq _ -> Protocol.STALE_REQ;
            case Message.StaleRes _ -> Protocol.STALE_RES;
            case Message.HashReq _ -> Protocol.HASH_REQ;
            case Message.HashRes _ -> Protocol.HASH_RES;
            case Message.Mark _ -> Protocol.MARK;
            case Message.Handover _ -> Protocol.HANDOVER;
            case Message.HistoryReq _ -> Protocol.HISTORY_REQ;
            case Message.HistoryRes _ -> Protocol.HISTORY_RES;
        };
    }

    private static ByteBuffer data(Message message) {
        return switch (message) {
            case Message.Hello m -> UTF_8.encode(m.machine());
            case Message.Refused m -> UTF_8.encode(m.reason());
            case Message.ReportVmVolumes m -> volumes(m.volumes());
            case Message.StartProtect m -> UTF_8.encode(m.name());
            case Message.ProtectedWrite m -> m.data();
            case Message.RemoteIoReq m -> m.data();
            case Message.RemoteIoRes m -> m.data();
            case Message.Point m -> UTF_8.encode(m.name());
            case Message.StaleRes m -> ranges(m.ranges());
            case Message.HashReq m -> m.hashes();
            case Message.HashRes m -> m.differs();
            case Message.Mark m -> UTF_8.encode(m.name());
            case Message.HistoryReq m -> UTF_8.encode(m.volume());
            case Message.HistoryRes m -> UTF_8.encode(m.volume());
            default -> Message.NOTHING;
        };
    }

    private static void putCommand(ByteBuffer to, Message message) {
        switch (message) {
            case Message.Hello m ->
                put(to.putInt(m.version()).putInt(m.agent()), m.generation()).putLong(m.sequence());
            case Message.Welcome m ->
                put(to.putInt(m.version()).putInt(bit(m.returning())), m.generation())
                        .putLong(m.sequence())
                        .putLong(m.history())
                        .putLong(m.token());
            case Message.Refused m -> to.putInt(m.code());
            case Message.HistoryReq m -> to.putInt(0).putLong(m.history());
            case Message.HistoryRes m ->
                m.position()
                        .appendTo(put(to, m.generation()))
                        .put(new byte[RESERVED_BYTES])
                        .putLong(FILE_STATES.indexOf(m.files()) + 1L)
                        .putLong(CONTENTS.indexOf(m.content()));
            case Message.ReportVmVolumes m -> to.putInt(m.volumes().size());
            case Message.StartProtect m -> to.putLong(m.volumeId());
            case Message.ProtectedWrite m ->
                to.putLong(m.volumeId())
                        .putLong(m.offsetSectors())
                        .putInt(m.sizeSectors())
                        .putInt(m.status())
                        .putLong(m.sequence());
            case Message.RemoteIoReq m ->
                to.putInt(m.reqId())
                        .putInt(m.sizeSectors())
                        .putLong(m.volumeId())
                        .putLong(m.offsetSectors())
                        .putInt(bit(m.isRead()));
            case Message.RemoteIoRes m ->
                to.putInt(m.reqId()).putInt(m.ioStatus()).putLong(m.volumeId()).putLong(m.sequence());
            case Message.Point m ->
                to.putLong(m.sequence())
                        .putLong(m.timeMillis())
                        .putLong(m.staleBytes())
                        .putLong(m.waitingBytes())
                        .putInt(bit(m.exact()))
                        .putInt(bit(m.quiesced()))
                        .putLong(m.unreadableBytes())
                        .putLong(m.hubMillis());
            case Message.Ack m ->
                to.putLong(m.sequence())
                        .putLong(m.pointMillis())
                        .putLong(m.hubMillis())
                        .putLong(m.maxLagMillis())
                        .putLong(bit(m.paused()));
            case Message.HashReq m ->
                to.putInt(m.reqId())
                        .putInt(m.clusterSectors())
                        .putLong(m.volumeId())
                        .putLong(m.offsetSectors());
            case Message.HashRes m -> to.putInt(m.reqId()).putInt(0).putLong(m.volumeId());
            case Message.Mark m -> to.putInt(bit(m.quiesce())).putInt(bit(m.fence()));
            case Message.Handover m -> put(to, m.generation());
            default -> {}
        }
    }

    /// Decodes the message.
    ///
    /// @throws IllegalArgumentException if a field is invalid
    /// @throws java.nio.BufferUnderflowException if the message is too short
    Message message() {
        ByteBuffer from = command;
        return switch (number) {
            case Protocol.HELLO -> {
                int version = from.getInt();
                int agent = from.getInt();
                yield new Message.Hello(version, uuid(from), from.getLong(), text(data), agent);
            }
            case Protocol.WELCOME -> {
                int version = from.getInt();
                boolean returning = from.getInt() != 0;
                yield new Message.Welcome(
                        version, uuid(from), from.getLong(), returning, optionalLong(from), optionalLong(from));
            }
            case Protocol.REFUSED ->
                from.hasRemaining() ? new Message.Refused(text(data), from.getInt()) : new Message.Refused(text(data));
            case Protocol.HISTORY_REQ -> {
                if (from.getInt() != 0) {
                    throw new IllegalArgumentException("the hub is older than 0.2.0-beta8, so upgrade it");
                }
                yield new Message.HistoryReq(text(data), optionalLong(from));
            }
            case Protocol.HISTORY_RES ->
                new Message.HistoryRes(
                        text(data),
                        uuid(from),
                        Position.read(from),
                        fileState(from),
                        CONTENTS.get(Math.clamp(optionalLong(from), 0, CONTENTS.size() - 1)));
            case Protocol.REPORT_VM_VOLUMES -> new Message.ReportVmVolumes(volumes(from.getInt(), data));
            case Protocol.START_PROTECT -> new Message.StartProtect(from.getLong(), text(data));
            case Protocol.PROTECTED_WRITE ->
                new Message.ProtectedWrite(
                        from.getLong(), from.getLong(), from.getInt(), from.getInt(), from.getLong(), data);
            case Protocol.REMOTE_IO_REQ ->
                new Message.RemoteIoReq(
                        from.getInt(), from.getInt(), from.getLong(), from.getLong(), from.getInt() != 0, data);
            case Protocol.REMOTE_IO_RES ->
                new Message.RemoteIoRes(from.getInt(), from.getInt(), from.getLong(), from.getLong(), data);
            case Protocol.POINT -> point(from, data);
            case Protocol.ACK ->
                new Message.Ack(
                        from.getLong(),
                        optionalLong(from),
                        optionalLong(from),
                        optionalLong(from),
                        optionalLong(from) != 0);
            case Protocol.STALE_REQ -> new Message.StaleReq();
            case Protocol.STALE_RES -> new Message.StaleRes(ranges(data));
            case Protocol.HASH_REQ -> {
                int id = from.getInt();
                int clusterSectors = from.getInt();
                yield new Message.HashReq(id, from.getLong(), from.getLong(), clusterSectors, data);
            }
            case Protocol.HASH_RES -> {
                int id = from.getInt();
                from.getInt();
                yield new Message.HashRes(id, from.getLong(), data);
            }
            case Protocol.MARK ->
                new Message.Mark(from.getInt() != 0, text(data), from.hasRemaining() && from.getInt() != 0);
            case Protocol.HANDOVER -> new Message.Handover(uuid(from));
            case Protocol.AGENT_SHUTDOWN -> new Message.AgentShutdown();
            default -> throw new IllegalArgumentException("unknown message type");
        };
    }

    private static Message.Point point(ByteBuffer from, ByteBuffer data) {
        long sequence = from.getLong();
        long timeMillis = from.getLong();
        long staleBytes = from.getLong();
        long waitingBytes = from.getLong();
        boolean exact = from.getInt() != 0;
        boolean quiesced = from.getInt() != 0;
        return new Message.Point(
                sequence,
                timeMillis,
                exact,
                quiesced,
                staleBytes,
                waitingBytes,
                from.getLong(),
                text(data),
                optionalLong(from));
    }

    private static long optionalLong(ByteBuffer from) {
        return from.remaining() < Long.BYTES ? 0 : from.getLong();
    }

    private static FileState fileState(ByteBuffer from) {
        long state = optionalLong(from.position(from.position() + RESERVED_BYTES));
        if (state == 0) {
            throw new IllegalArgumentException("the agent is older than 0.2.0-beta8, so upgrade it");
        }
        return FILE_STATES.get(Math.clamp(state - 1, 0, FILE_STATES.size() - 1));
    }

    private static ByteBuffer volumes(List<Volume> volumes) {
        List<byte[]> names =
                volumes.stream().map(volume -> volume.name().getBytes(UTF_8)).toList();
        int bytes = names.stream()
                .mapToInt(name -> Long.BYTES + Integer.BYTES + name.length)
                .sum();
        ByteBuffer to = littleEndian(bytes);
        for (int i = 0; i < names.size(); i++) {
            to.putLong(volumes.get(i).sizeSectors()).putInt(names.get(i).length).put(names.get(i));
        }
        return to.flip();
    }

    private static List<Volume> volumes(int count, ByteBuffer from) {
        if (count < 0) {
            throw new IllegalArgumentException(count + " volumes");
        }
        List<Volume> volumes = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            long sizeSectors = from.getLong();
            int length = from.getInt();
            if (length < 0 || length > from.remaining()) {
                throw new IllegalArgumentException("a name of %d bytes".formatted(length));
            }
            volumes.add(new Volume(text(from.slice(from.position(), length)), sizeSectors));
            from.position(from.position() + length);
        }
        return volumes;
    }

    private static ByteBuffer ranges(List<Range> ranges) {
        ByteBuffer to = littleEndian(ranges.size() * RANGE_BYTES);
        for (Range range : ranges) {
            to.putLong(range.volumeId()).putLong(range.offsetSectors());
            to.putLong(range.sizeSectors()).putLong(bit(range.suspect()));
        }
        return to.flip();
    }

    private static List<Range> ranges(ByteBuffer from) {
        if (from.remaining() > Protocol.RANGES_MAX * RANGE_BYTES) {
            throw new IllegalArgumentException("too many ranges");
        }
        List<Range> ranges = new ArrayList<>();
        while (from.hasRemaining()) {
            ranges.add(new Range(from.getLong(), from.getLong(), from.getLong(), from.getLong() != 0));
        }
        return ranges;
    }

    private static ByteBuffer littleEndian(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.LITTLE_ENDIAN);
    }

    private static int bit(boolean value) {
        return value ? 1 : 0;
    }

    /// Appends the 16 bytes of a UUID in the order of its text form.
    private static ByteBuffer put(ByteBuffer to, UUID id) {
        return to.putLong(Long.reverseBytes(id.getMostSignificantBits()))
                .putLong(Long.reverseBytes(id.getLeastSignificantBits()));
    }

    private static UUID uuid(ByteBuffer from) {
        return new UUID(Long.reverseBytes(from.getLong()), Long.reverseBytes(from.getLong()));
    }

    private static String text(ByteBuffer data) {
        return UTF_8.decode(data.duplicate()).toString();
    }
}
