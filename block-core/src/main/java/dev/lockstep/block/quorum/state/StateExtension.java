package dev.lockstep.block.quorum.state;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.scrub.ScrubRecord;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The fields that follow those of version 3 in a [StateRecord].
///
/// Release 0.2.0-beta8 ignores them, and stores a record without them. It can therefore take over a quorum, and the
/// checksums that it does not maintain are invalid afterwards.
///
/// @param unchecked where the checksums must be computed from the data
/// @param stale for the ID of each state file with checksums, where those are invalid
/// @param switchedTo names the image that has the disk's later writes, for an operator; empty if the quorum has them
/// @param bitmaps the encoded [dev.lockstep.block.bitmap.BitmapCopies], which no thread changes
public record StateExtension(
        RangeSet unchecked,
        Map<Long, RangeSet> stale,
        List<Succession> successions,
        String switchedTo,
        Roster roster,
        ScrubRecord scrub,
        ByteBuffer bitmaps) {
    public static final StateExtension NONE = new StateExtension(
            new RangeSet(), Map.of(), List.of(), "", Roster.NONE, ScrubRecord.NONE, ByteBuffer.allocate(0));

    /// The origin of a child that `quorum replace` or `quorum add` has added.
    ///
    /// @param id the child's ID
    /// @param replaces the ID of the child that it is still being filled to replace, or its own if it replaces
    ///     none; 0 once it is a member
    /// @param former the images that have had its place
    /// @param definition the options that open it. Only the server's own state file has them, because they name
    ///     files of its host, and other hosts can write the state files beside the children
    public record Succession(long id, long replaces, List<ChildImage> former, String definition) {}

    public @Nullable Succession successionOf(long id) {
        return successions.stream().filter(it -> it.id == id).findFirst().orElse(null);
    }

    void write(DataOutputStream out, boolean hasDefinitions) throws IOException {
        StateRecord.write(out, unchecked);
        out.writeByte(stale.size());
        for (Map.Entry<Long, RangeSet> copy : stale.entrySet()) {
            out.writeLong(copy.getKey());
            StateRecord.write(out, copy.getValue());
        }
        out.writeByte(successions.size());
        for (Succession child : successions) {
            out.writeLong(child.id);
            out.writeLong(child.replaces);
            writeImages(out, child.former);
            out.writeUTF(hasDefinitions ? child.definition : "");
        }
        out.writeUTF(switchedTo);
        roster.write(out);
        out.writeUTF(scrub.format());
        // The missed ranges matter more. Without its bitmap, the next backup is full.
        int length = out.size() + Integer.BYTES + bitmaps.limit() <= StateLayout.SLOT_BYTES ? bitmaps.limit() : 0;
        out.writeInt(length);
        out.write(bitmaps.array(), bitmaps.arrayOffset(), length);
    }

    static StateExtension read(DataInputStream in) throws IOException {
        RangeSet unchecked = StateRecord.readRanges(in);
        Map<Long, RangeSet> stale = new HashMap<>();
        for (int left = StateRecord.checkCount(in.readUnsignedByte()); left > 0; left--) {
            stale.put(in.readLong(), StateRecord.readRanges(in));
        }
        List<Succession> successions = new ArrayList<>();
        for (int left = in.readUnsignedByte(); left > 0; left--) {
            successions.add(new Succession(in.readLong(), in.readLong(), readImages(in), in.readUTF()));
        }
        String switchedTo = in.readUTF();
        Roster roster = in.available() > 0 ? Roster.read(in) : Roster.NONE;
        ScrubRecord scrub = ScrubRecord.parse(in.available() > 0 ? in.readUTF() : "");
        byte[] bitmaps = in.readNBytes(in.available() > 0 ? Math.max(0, in.readInt()) : 0);
        return new StateExtension(unchecked, stale, successions, switchedTo, roster, scrub, ByteBuffer.wrap(bitmaps));
    }

    static void writeImages(DataOutputStream out, List<ChildImage> images) throws IOException {
        out.writeByte(images.size());
        for (ChildImage image : images) {
            out.writeUTF(image.place());
            out.writeUTF(image.version().identity());
        }
    }

    static List<ChildImage> readImages(DataInputStream in) throws IOException {
        List<ChildImage> images = new ArrayList<>();
        for (int left = in.readUnsignedByte(); left > 0; left--) {
            images.add(new ChildImage(in.readUTF(), FileVersion.stored(in.readUTF(), "")));
        }
        return images;
    }
}
