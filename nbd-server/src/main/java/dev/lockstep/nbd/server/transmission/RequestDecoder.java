package dev.lockstep.nbd.server.transmission;

import dev.lockstep.nbd.ContextSelection.Selected;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.ReceivedRequest;
import io.netty.buffer.ByteBuf;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/// Decodes the requests of one connection, and rejects invalid ones. Confined to the event loop.
final class RequestDecoder {
    /// The size of the range length that precedes the context IDs in a BLOCK_STATUS payload.
    private static final int FILTER_LENGTH_BYTES = 8;

    /// The result of decoding one request.
    enum Outcome {
        /// The header holds a request. The payload of a write follows in the input.
        TAKEN,
        /// More bytes are needed.
        NEEDS_INPUT,
        /// The request was rejected with an error reply; decoding may continue.
        REFUSED,
        /// The stream is not valid NBD and cannot be resynchronised.
        GARBAGE
    }

    /// The current request. The code that executes it updates it to describe the remainder.
    final RequestHeader header = new RequestHeader();

    /// The contexts that the current BLOCK_STATUS queries.
    List<Selected> contexts;

    private final RequestRules rules;
    private final Outbox outbox;
    private final Client client;
    private String garbage = "";

    /// The header has been decoded, but its context filter has not.
    private boolean awaitsFilter;

    /// The payload bytes still to be skipped, and the error to send afterwards.
    private long skip;

    private int skipError;
    private String skipMessage = "";
    private long skipAt;

    RequestDecoder(RequestRules rules, Outbox outbox, Client client) {
        this.client = client;
        this.rules = rules;
        this.outbox = outbox;
        this.contexts = rules.contexts;
    }

    /// Describes the violation, after [Outcome#GARBAGE].
    String garbage() {
        return garbage;
    }

    /// Passes the current request to the observer, if there is one.
    void report(FaultSource faults, Export export) {
        Consumer<ReceivedRequest> observer = faults.observer();
        if (observer != null) {
            var command = ReceivedRequest.Command.of(header.type);
            observer.accept(new ReceivedRequest(export.name(), command, header.origin, header.length, header.flags));
        }
    }

    Outcome next(ByteBuf bytes) {
        if (skip > 0) {
            return skipPayload(bytes);
        }
        if (awaitsFilter) {
            return takeFilter(bytes);
        }
        if (bytes.readableBytes() < rules.headerBytes) {
            return Outcome.NEEDS_INPUT;
        }
        header.take(bytes, rules.extended);
        header.beganNanos = outbox.tally.begins();
        contexts = rules.contexts;
        if (header.magic != rules.magic()) {
            garbage = "a request begins with 0x%08x".formatted(header.magic);
            return Outcome.GARBAGE;
        }
        long payload = rules.payloadBytes(header);
        if (Long.compareUnsigned(payload, NbdProtocol.PAYLOAD_BYTES_MAX) > 0) {
            garbage = "a payload of %s bytes, the limit is %d"
                    .formatted(Long.toUnsignedString(payload), NbdProtocol.PAYLOAD_BYTES_MAX);
            return Outcome.GARBAGE;
        }
        int error = rules.refusal(header);
        if (error != 0) {
            outbox.tally.refused(header.type);
            return refuseInvalid(bytes, payload, error);
        }
        return rules.hasFilter(header) ? takeFilter(bytes) : Outcome.TAKEN;
    }

    /// Replies with an error after the rest of the payload has been skipped.
    ///
    /// @param at the offset of the failure, or [Replies#NOWHERE]
    Outcome refuse(ByteBuf bytes, long payloadLeft, int error, String message, long at) {
        skip = payloadLeft;
        skipError = error;
        skipMessage = message;
        skipAt = at;
        return skipPayload(bytes);
    }

    private Outcome skipPayload(ByteBuf bytes) {
        int now = (int) Math.min(skip, bytes.readableBytes());
        bytes.skipBytes(now);
        skip -= now;
        if (skip > 0) {
            return Outcome.NEEDS_INPUT;
        }
        outbox.error(header.cookie, header.origin, skipError, skipMessage, skipAt);
        return Outcome.REFUSED;
    }

    /// Decodes a BLOCK_STATUS payload: the range length and the context IDs. Each ID must have been negotiated and
    /// occur only once.
    private Outcome takeFilter(ByteBuf bytes) {
        long payload = header.length;
        long ids = (payload - FILTER_LENGTH_BYTES) / Integer.BYTES;
        if (payload != FILTER_LENGTH_BYTES + ids * Integer.BYTES || ids < 1 || ids > rules.contexts.size()) {
            return refuseFilter(bytes, payload);
        }
        awaitsFilter = bytes.readableBytes() < payload;
        if (awaitsFilter) {
            return Outcome.NEEDS_INPUT;
        }
        header.length = bytes.readLong();
        List<Selected> chosen = new ArrayList<>();
        for (long i = 0; i < ids; i++) {
            int id = bytes.readInt();
            rules.contexts.stream()
                    .filter(each -> each.id() == id && !chosen.contains(each))
                    .forEach(chosen::add);
        }
        if (chosen.size() < ids) {
            return refuseFilter(bytes, 0);
        }
        int error = rules.rangeRefusal(header);
        if (error != 0) {
            return refuseInvalid(bytes, 0, error);
        }
        contexts = chosen;
        return Outcome.TAKEN;
    }

    private Outcome refuseFilter(ByteBuf bytes, long payloadLeft) {
        String message = "a BLOCK_STATUS payload must name only negotiated contexts, each once";
        client.violated(message);
        return refuse(bytes, payloadLeft, NbdProtocol.EINVAL, message, Replies.NOWHERE);
    }

    private Outcome refuseInvalid(ByteBuf bytes, long payloadLeft, int error) {
        String message = rules.explain(header, error);
        if (rules.isViolation(header)) {
            client.violated("an invalid %s request: %s".formatted(ReceivedRequest.Command.of(header.type), message));
        }
        return refuse(bytes, payloadLeft, error, message, Replies.NOWHERE);
    }
}
