package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.crypto.CipherSpec;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksHeader;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.qmp.Json;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The metadata of a LUKS volume.
///
/// @param bytes the size of its payload
public record LuksFacts(LuksHeader header, long bytes) implements FormatFacts {
    /// Reads the metadata from the image file.
    public static LuksFacts read(Gate file) throws BlockException {
        LuksHeader header = LuksVolume.header(file, 0);
        return new LuksFacts(header, file.size() - header.payloadBytes());
    }

    @Override
    public boolean isEncrypted() {
        return true;
    }

    @Override
    public ObjectNode specific() {
        return of(header, null);
    }

    /// Builds a `QCryptoBlockInfoLUKS`.
    ///
    /// @param format its `format` member, for LUKS inside another format; otherwise null
    static ObjectNode of(LuksHeader header, @Nullable String format) {
        ObjectNode data = Json.object();
        CipherSpec cipher = header.cipher();
        data.put("ivgen-alg", cipher.start());
        data.put("hash-alg", header.hash());
        data.put("cipher-alg", cipher.label(header.keyBytes()));
        data.put("uuid", header.uuid());
        if (!cipher.startHash().isEmpty()) {
            data.put("ivgen-hash-alg", cipher.startHash());
        }
        if (format != null) {
            data.put("format", format);
        }
        data.put("cipher-mode", cipher.mode());
        ArrayNode slots = data.putArray("slots");
        for (LuksHeader.Slot slot : header.slots()) {
            ObjectNode one = slots.addObject();
            one.put("active", slot.active());
            if (slot.active()) {
                one.put("iters", slot.rounds());
            }
            one.put("key-offset", slot.offset());
            if (slot.active()) {
                one.put("stripes", slot.stripes());
            }
        }
        data.put("payload-offset", header.payloadBytes());
        data.put("master-key-iters", header.digestRounds());
        return data;
    }
}
