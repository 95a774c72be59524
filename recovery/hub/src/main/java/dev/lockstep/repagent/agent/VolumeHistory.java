package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.graph.Node;
import dev.lockstep.repagent.DiskContent;
import dev.lockstep.repagent.FileState;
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
/// [DiskFingerprint]. The history is combined with the hash code of the volume's name, so that the bitmap of another
/// volume has another history.
final class VolumeHistory {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private static final int CHECKED_BYTES = 3 * Long.BYTES + 1;
    private static final int DEPOSED = 2;

    /// 0.2.0-beta7 has set these three bits separately.
    private static final int CHANGED = 1 | 4 | 8;

    private static final int OTHER_DATA = 16;
    private static final int FINGERPRINT_AT = 32;

    private final Volume volume;

    /// Keeps the stores in order. Guests never take it.
    final ReentrantLock storing = new ReentrantLock();

    private volatile Position stored = Position.NONE;

    /// Only the session's thread changes it.
    private volatile long acknowledged;

    private volatile FileState files = FileState.UNTOUCHED;
    private final List<String> openedNames;
    private final int openedFiles;
    private volatile DiskFingerprint fingerprint;

    private volatile boolean hubStoresPositions;
    private volatile boolean isDeposed;

    /// Whether the name of an unfinished failback's target leads to another device. It is not stored, so that the right
    /// device can come back.
    private volatile boolean isOtherDevice;

    VolumeHistory(Volume volume) throws BlockException {
        this.volume = volume;
        ByteBuffer note = volume.log.readNote();
        fingerprint = DiskFingerprint.read(note.slice(FINGERPRINT_AT, SECTOR_BYTES - FINGERPRINT_AT));
        openedNames = Node.filesBehind(volume.disk);
        openedFiles = identify(openedNames);
        if (note.getInt(CHECKED_BYTES) == Digests.crc32c(note.slice(0, CHECKED_BYTES))) {
            stored = Position.read(combineWithName(note));
            acknowledged = stored.acknowledged();
            byte flags = note.get();
            isDeposed = (flags & DEPOSED) != 0;
            files = (flags & OTHER_DATA) != 0
                    ? FileState.OTHER_DATA
                    : (flags & CHANGED) != 0 ? FileState.CHANGED : files;
        }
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

    /// Has the whole disk compared unless it is as the agent has left it. Called before the volume is in use.
    ///
    /// @param isModified whether its files have other times
    void checkFiles(boolean isModified, SendQueue outgoing) throws BlockException {
        boolean hasOtherFiles = fingerprint.files() != 0 && fingerprint.files() != openedFiles;
        if (volume.returning) {
            isOtherDevice = hasOtherFiles
                    && openedNames.stream().map(VolumeHistory::identity).anyMatch(ImageIdentity::isOfDevice);
            return;
        }
        if (fingerprint.isContradictedBy(volume)) {
            files = FileState.OTHER_DATA;
        } else if (isModified || hasOtherFiles) {
            files = files == FileState.UNTOUCHED ? FileState.CHANGED : files;
        }
        if (files != FileState.UNTOUCHED) {
            // The state is stored first, because marks explain any difference.
            store(stored);
            volume.compareAll(outgoing);
        }
    }

    /// Stores the fingerprint, before the marks of some regions are cleared. Called by one thread at a time.
    void storeFingerprint(ClusterBitmap regions, SendQueue outgoing) throws BlockException {
        // A failback writes without marks.
        checkpoint(volume.returning ? fingerprint : fingerprint.update(volume, currentFiles(), regions), outgoing);
    }

    private int currentFiles() {
        List<String> names = Node.filesBehind(volume.disk);
        return names.equals(openedNames) ? openedFiles : identify(names);
    }

    /// Stores which files the disk has after a switch. A failure only causes a comparison at the next start.
    void storeIdentity() {
        storing.lock();
        try {
            int now = currentFiles();
            if (now != fingerprint.files() && !isOtherDevice) {
                fingerprint = fingerprint.withFiles(now);
                store(stored);
            }
        } catch (BlockException e) {
            LOG.warn("cannot store the files of volume '{}': {}", volume.name, e.getMessage());
        } finally {
            storing.unlock();
        }
    }

    private ByteBuffer combineWithName(ByteBuffer note) {
        return note.putLong(0, note.getLong(0) ^ volume.name.hashCode());
    }

    private Position position() {
        return new Position(stored.history(), stored.token(), acknowledged);
    }

    /// Returns the evidence for the hub. A token without a generation shows that the bitmap may be unable to store the
    /// next token.
    ///
    /// @param history the hub's history, or 0 if it is unknown
    HistoryRes report(long history) {
        // The disk of an unfinished failback is inconsistent, whatever it was to another hub.
        boolean isOtherHub = history != 0 && history != stored.history();
        boolean hasLeft = isOtherHub && stored.token() != 0 && !volume.returning;
        Position position = hasLeft ? new FormerPositions(volume).find(history).orElse(position()) : position();
        FileState state = isOtherDevice ? FileState.OTHER_DATA : files;
        DiskContent content = DiskContent.UNREPORTED;
        // An ordinary reconnection must not wait for the disk.
        if (volume.isNew() || hasLeft || state != FileState.UNTOUCHED) {
            content = volume.blankScan.content();
        }
        return new HistoryRes(volume.name, volume.log.baseline(), position, state, content);
    }

    /// Starts a connection. The position changes last, because until then it shows why the marks are incomplete.
    void join(Welcome welcome, SendQueue outgoing) throws BlockException {
        storing.lock();
        try {
            volume.blankScan.cancel();
            hubStoresPositions = welcome.token() != 0;
            Position next = hubStoresPositions
                    ? new Position(welcome.history(), welcome.token(), welcome.sequence())
                    : new Position(stored.history(), stored.token(), welcome.sequence());
            if (next.history() != stored.history()) {
                new FormerPositions(volume).leave(position());
            }
            if (welcome.returning()) {
                volume.beginReturn();
                fingerprint = DiskFingerprint.NONE.withFiles(currentFiles());
            } else if (!volume.log.baseline().equals(welcome.generation())
                    || acknowledged > welcome.sequence()
                    || (stored.token() != 0 && stored.history() != next.history())) {
                if (volume.isNew()) {
                    // After a crash, a generation without a token would look like a copy from before an upgrade.
                    store(next);
                }
                outgoing.exclusively(volume::suspectAll);
                volume.rebase(welcome.generation());
            }
            files = FileState.UNTOUCHED;
            isDeposed = false;
            isOtherDevice = false;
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
            fingerprint = volume.returning ? before : now;
            if (acknowledged != stored.acknowledged() || !fingerprint.equals(before)) {
                boolean hasAdvanced = acknowledged != stored.acknowledged();
                store(position());
                if (hubStoresPositions && hasAdvanced && !volume.log.isDisabled()) {
                    outgoing.send(new HistoryRes(volume.name, volume.log.baseline(), stored, files));
                }
            }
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
        volume.log.storeNote(note(position));
        stored = position;
    }

    /// Returns what the bitmap's header stores. The caller holds `storing`.
    ByteBuffer note() {
        return note(stored);
    }

    private ByteBuffer note(Position position) {
        int flags = (isDeposed ? DEPOSED : 0)
                | (files == FileState.UNTOUCHED ? 0 : CHANGED)
                | (files == FileState.OTHER_DATA ? OTHER_DATA : 0);
        ByteBuffer note = position.appendTo(ByteBuffer.allocate(SECTOR_BYTES)).put((byte) flags);
        note.putInt(Digests.crc32c(combineWithName(note).slice(0, CHECKED_BYTES)));
        fingerprint.write(note.slice(FINGERPRINT_AT, SECTOR_BYTES - FINGERPRINT_AT));
        return note.clear();
    }
}
