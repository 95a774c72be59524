package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.journal.JournalEntry;
import dev.lockstep.repagent.Message.HistoryReq;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Message.Welcome;
import dev.lockstep.repagent.Position;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The agent's evidence that a disk shares a history with its replica. It is stored in the header of the
/// write-intent bitmap, so it is always copied, restored and deleted together with the marks.
///
/// **Format** (big-endian): the [Position], a byte of flags, and a CRC-32C of both; at offset 32, the
/// [DiskFingerprint]; in the last 8 bytes, the label that the [LabelFile] repeats. The history is combined with the
/// hash code of the volume's name, so that the bitmap of another volume has another history.
final class VolumeHistory {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final int CHECKED_BYTES = 3 * Long.BYTES + 1;
    private static final int MODIFIED = 1;
    private static final int DEPOSED = 2;
    private static final int OTHER_FILES = 4;
    private static final int UNCOMPARED = 8;
    private static final int FINGERPRINT_AT = 32;
    private static final int LABEL_AT = SECTOR_BYTES - Long.BYTES;

    private final Volume volume;
    private final LabelFile labelFile;

    /// Keeps the stores in order. Guests never take it.
    private final ReentrantLock storing = new ReentrantLock();

    /// Grows whenever the volume is opened or closed. Guarded by `storing` once the volume is in use.
    private long label;

    private volatile Position stored = Position.NONE;

    /// Only the session's thread changes it.
    private volatile long acknowledged;

    /// Whether the disk was modified without its agent, and no hub has accepted it since.
    private volatile boolean isModified;

    /// Whether the disk has had other files since a hub last accepted it. It was moved, or it is another disk.
    private volatile boolean hasOtherFiles;

    /// Whether these files or this bitmap may have missed writes. All is marked only in [#join], because marks explain
    /// differences.
    private volatile boolean isUncompared;

    /// Whether a hub has accepted the disk since it was opened, so that it cannot have been replaced.
    private volatile boolean wasAccepted;

    /// The clusters that the guest has changed before [#wasAccepted], if the disk [#hadData].
    private final ClusterBitmap written;

    /// Whether the disk was seen to have data when it was opened. Otherwise its guest may be formatting a new drive.
    private final boolean hadData;

    private final boolean isOtherDisk;
    private final List<String> openedNames;
    private final int openedFiles;
    private volatile DiskFingerprint fingerprint;

    private volatile boolean hubStoresPositions;
    private volatile boolean isDeposed;

    VolumeHistory(Volume volume, LabelFile labelFile) throws BlockException {
        this.volume = volume;
        this.labelFile = labelFile;
        written = new ClusterBitmap(Volume.clusterAfter(volume.size));
        ByteBuffer note = volume.log.readNote();
        fingerprint = DiskFingerprint.read(note.slice(FINGERPRINT_AT, SECTOR_BYTES - FINGERPRINT_AT));
        openedNames = Node.filesBehind(volume.disk);
        openedFiles = identify(openedNames);
        long probed = fingerprint.size() > 0 ? Math.min(fingerprint.size(), volume.size) : volume.size;
        DiskFingerprint found =
                DiskFingerprint.NONE.update(volume, volume.isNew() ? 0 : probed, openedFiles, new ClusterBitmap(0));
        hadData = found.hasData();
        isOtherDisk = !volume.isNew() && fingerprint.contradicts(found, volume);
        if (note.getInt(CHECKED_BYTES) == JournalEntry.checksum(note.slice(0, CHECKED_BYTES))) {
            stored = Position.read(combineWithName(note));
            acknowledged = stored.acknowledged();
            byte flags = note.get();
            isModified = (flags & MODIFIED) != 0;
            isDeposed = (flags & DEPOSED) != 0;
            boolean differs = fingerprint.hasOtherFiles(openedFiles);
            hasOtherFiles = (flags & OTHER_FILES) != 0 || differs;
            isUncompared = (flags & UNCOMPARED) != 0 || (differs && !fingerprint.isMovable());
        }
        long reached = labelFile.read();
        if (note.getLong(LABEL_AT) < reached && !volume.isNew()) {
            LOG.warn("the write-intent bitmap of volume '{}' is older than its .label file", volume.name);
            isUncompared = true;
        }
        label = Math.max(note.getLong(LABEL_AT), reached);
    }

    /// Returns the value for [DiskFingerprint#files]. It depends on a path only if nothing else identifies the disk.
    static int identify(List<String> names) {
        return (names.stream().map(VolumeHistory::identity).toList().hashCode() << 2) | 1;
    }

    private static String identity(String name) {
        try {
            // The name of a remote disk must not depend on the working directory. A link is not resolved, because a
            // device without a serial number, such as a ZFS volume, can have another node after a reboot.
            return Files.exists(Path.of(name)) ? ImageIdentity.of(Path.of(name)) : name;
        } catch (IOException _) {
            return name;
        }
    }

    /// Whether the disk, when it was opened, was not the one that the bitmap describes.
    boolean isOtherDisk() {
        return isOtherDisk;
    }

    /// Stores the fingerprint, before the marks of some regions are cleared. Called by one thread at a time.
    void storeFingerprint(ClusterBitmap regions, boolean isClosing, SendQueue outgoing) throws BlockException {
        DiskFingerprint next = DiskFingerprint.NONE;
        // A failback writes without marks.
        if (!volume.returning) {
            List<String> names = Node.filesBehind(volume.disk);
            int files = names.equals(openedNames)
                    ? openedFiles | (isClosing ? DiskFingerprint.MOVABLE : 0)
                    : identify(names);
            next = fingerprint.update(volume, volume.size, files, regions);
        }
        checkpoint(next, outgoing);
    }

    private ByteBuffer combineWithName(ByteBuffer note) {
        return note.putLong(0, note.getLong(0) ^ volume.name.hashCode());
    }

    private Position position() {
        return new Position(stored.history(), stored.token(), acknowledged);
    }

    /// Records a change before it is made, because a guest's zeroes are not a sign of a blank disk.
    void recordWrite(long offset, long length) {
        if (hadData && !wasAccepted && Volume.cluster(offset) < written.size()) {
            written.set(Volume.cluster(offset), Math.min(Volume.clusterAfter(offset + length), written.size()));
        }
    }

    private boolean isWrittenByGuest(long offset) {
        return !isModified && Volume.cluster(offset) < written.size() && written.get(Volume.cluster(offset));
    }

    /// Compares the hub's samples with the disk.
    HistoryRes answer(HistoryReq request) {
        int equal = 0;
        int different = 0;
        int zeroed = 0;
        int untracked = 0;
        for (var sample : request.samples().entrySet()) {
            ByteBuffer sector = ByteBuffer.allocate(SECTOR_BYTES);
            try {
                volume.disk.read(sample.getKey(), sector.duplicate());
            } catch (BlockException _) {
                // An unreadable sector is evidence of nothing.
                continue;
            }
            long region = sample.getKey() / WriteIntentFile.REGION_BYTES;
            if (JournalEntry.checksum(sector.duplicate()) == sample.getValue()) {
                equal++;
            } else if (!wasAccepted) {
                different++;
                zeroed += Zeroes.fill(sector) && !isWrittenByGuest(sample.getKey()) ? 1 : 0;
                untracked += isModified || volume.log.nextMarked(region) != region ? 1 : 0;
            }
        }
        if (hasOtherFiles && different > equal) {
            // A bitmap with everything marked would explain any disk.
            untracked = different;
        }
        return new HistoryRes(volume.name, volume.log.baseline(), position(), equal, different, zeroed, untracked);
    }

    /// Starts a connection. The position changes last, because until then it shows why the marks are incomplete.
    void join(Welcome welcome, SendQueue outgoing) throws BlockException {
        storing.lock();
        try {
            hubStoresPositions = welcome.token() != 0;
            Position next = hubStoresPositions
                    ? new Position(welcome.history(), welcome.token(), welcome.sequence())
                    : new Position(stored.history(), stored.token(), welcome.sequence());
            if (welcome.returning()) {
                volume.beginReturn();
                fingerprint = DiskFingerprint.NONE;
            } else if (!volume.log.baseline().equals(welcome.generation())
                    || acknowledged > welcome.sequence()
                    || (stored.token() != 0 && stored.history() != next.history())) {
                if (volume.isNew()) {
                    // After a crash, a generation without a token would look like a copy from before an upgrade.
                    store(next);
                }
                outgoing.exclusively(volume::suspectAll);
                volume.rebase(welcome.generation());
            } else if (isUncompared) {
                volume.compareAll(outgoing);
            }
            hasOtherFiles = false;
            isUncompared = false;
            isModified = false;
            isDeposed = false;
            wasAccepted = true;
            acknowledged = welcome.sequence();
            store(next);
        } finally {
            storing.unlock();
        }
    }

    /// Records an acknowledgement, before it takes effect on the bitmaps.
    void acknowledge(long sequence) {
        acknowledged = Math.max(acknowledged, sequence);
    }

    /// Stores the acknowledged position, and then reports it. This must precede the clearing of the marks that it
    /// covers: a hub with an earlier position lacks writes that the bitmap no longer shows.
    void checkpoint(SendQueue outgoing) throws BlockException {
        checkpoint(fingerprint, outgoing);
    }

    private void checkpoint(DiskFingerprint now, SendQueue outgoing) throws BlockException {
        storing.lock();
        try {
            DiskFingerprint before = fingerprint;
            fingerprint = volume.returning ? DiskFingerprint.NONE : now;
            if (acknowledged != stored.acknowledged() || !fingerprint.equals(before)) {
                boolean hasAdvanced = acknowledged != stored.acknowledged();
                store(position());
                if (hubStoresPositions && hasAdvanced) {
                    outgoing.send(new HistoryRes(volume.name, volume.log.baseline(), stored, 0, 0, 0, 0));
                }
            }
        } finally {
            storing.unlock();
        }
    }

    /// Records that the disk was modified without its agent. Called before the volume is in use.
    void markModified() throws BlockException {
        isModified = true;
        store(stored);
    }

    /// Makes every earlier copy of the bitmap recognisable. Called before the first write and after the last.
    void advanceLabel() throws BlockException {
        storing.lock();
        try {
            label++;
            store(stored);
            labelFile.write(label);
        } finally {
            storing.unlock();
        }
    }

    /// Whether the machine has been failed over, and no hub has accepted the disk since.
    boolean isDeposed() {
        return isDeposed;
    }

    /// Records a failover, so that the guest stays fenced after a restart.
    void markDeposed() throws BlockException {
        storing.lock();
        try {
            // A disabled bitmap may have dropped the earlier record.
            if (!isDeposed || volume.log.isDisabled()) {
                isDeposed = true;
                store(stored);
            }
        } finally {
            storing.unlock();
        }
    }

    private void store(Position position) throws BlockException {
        int flags = (isModified ? MODIFIED : 0)
                | (isDeposed ? DEPOSED : 0)
                | (hasOtherFiles ? OTHER_FILES : 0)
                | (isUncompared ? UNCOMPARED : 0);
        ByteBuffer note = position.appendTo(ByteBuffer.allocate(SECTOR_BYTES)).put((byte) flags);
        note.putInt(JournalEntry.checksum(combineWithName(note).slice(0, CHECKED_BYTES)));
        fingerprint.write(note.slice(FINGERPRINT_AT, SECTOR_BYTES - FINGERPRINT_AT));
        volume.log.storeNote(note.putLong(LABEL_AT, label).clear());
        stored = position;
    }
}
