package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.intent.WriteIntentBitmap;
import dev.lockstep.image.DiskAgent;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.switches.ImagePlace;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Moves a volume's write-intent bitmap, and so its token, to the image to which its disk switches.
///
/// The new file is durable before the switch is committed, and the old one is deleted afterwards. The guest is
/// suspended and no position is stored meanwhile, so either file is valid after a crash. The base of a snapshot keeps a
/// hard link to the bitmap, so that the disk has its token if the overlay is discarded.
record BitmapMove(Volume volume, Path target) {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// The suffixes of the text files that move with the bitmap.
    private static final List<String> TEXTS = List.of(GuestProcesses.SUFFIX, FormerPositions.SUFFIX);

    /// Moves the bitmap if `commit` succeeds.
    void run(IoAction<BlockException> commit) throws BlockException {
        Path source = volume.logFile;
        volume.maintenance.lock();
        volume.history.storing.lock();
        try {
            // The same image may have been given another name.
            if (realName(source).equals(realName(target))) {
                commit.run();
            } else {
                move(source, commit);
            }
        } finally {
            volume.history.storing.unlock();
            volume.maintenance.unlock();
        }
    }

    private static String realName(Path file) {
        return ImagePlace.of(file.toAbsolutePath().toString()).name();
    }

    private void move(Path source, IoAction<BlockException> commit) throws BlockException {
        FileCalls.run(() -> prepareTarget(source));
        WriteIntentBitmap fresh = volume.openLog(target, volume.size);
        List<Path> links = Node.filesBehind(volume.disk).stream()
                .map(file -> Path.of(file + DiskAgent.BITMAP_SUFFIX))
                .filter(link -> NeededFiles.isSameFile(link.toString(), source.toString()))
                .toList();
        try {
            copyTo(fresh);
            commit.run();
        } catch (BlockException | RuntimeException e) {
            discard(fresh, target, List.of());
            throw e;
        }
        WriteIntentBitmap old = volume.log;
        volume.log = fresh;
        volume.logFile = target;
        discard(old, source, links);
    }

    /// Closes and deletes a bitmap, and makes some names lead to the new one.
    private void discard(WriteIntentBitmap unused, Path file, List<Path> links) {
        Closer.closeQuietly(unused);
        try {
            FileCalls.run(() -> {
                delete(file);
                for (Path link : links) {
                    Files.deleteIfExists(link);
                    Files.createLink(link, target);
                }
            });
        } catch (IOException e) {
            LOG.info("cannot replace the unused bitmap {}: {}", file, FileErrors.reason(e));
        }
    }

    private void prepareTarget(Path source) throws BlockException {
        try {
            SideFiles.createDirectories(target.toAbsolutePath().resolveSibling(""), null);
            delete(target);
            for (String suffix : TEXTS) {
                if (Files.exists(Path.of(source + suffix))) {
                    Files.copy(Path.of(source + suffix), Path.of(target + suffix), StandardCopyOption.COPY_ATTRIBUTES);
                }
            }
        } catch (IOException e) {
            throw failure(e);
        }
    }

    /// Copies the marks from memory, because the old drive may be failing. A new bitmap has everything marked.
    private void copyTo(WriteIntentBitmap fresh) throws BlockException {
        WriteIntentBitmap log = volume.log;
        long end = log.isDisabled() ? 0 : log.regions();
        for (long at = log.nextUnmarked(0, end); at < end; ) {
            long marked = log.nextMarked(at, end);
            fresh.clear(at, marked);
            at = log.nextUnmarked(marked, end);
        }
        fresh.flush();
        fresh.storeNote(volume.history.note());
        fresh.moveBaseline(log.baseline());
        try {
            if (fresh.isDisabled()) {
                throw new IOException("it cannot be written");
            }
            DirectorySync.parentOf(target);
        } catch (IOException e) {
            throw failure(e);
        }
    }

    private BlockException failure(IOException cause) {
        return new BlockException(
                BlockException.Kind.IO,
                "cannot move the bitmap of volume '%s' to %s, so the disk stays on its image: %s. Make that directory writable or free space there, and try again"
                        .formatted(volume.name, target, FileErrors.reason(cause)),
                cause);
    }

    private static void delete(Path bitmap) throws IOException {
        for (String suffix : List.of("", LastState.SUFFIX, GuestProcesses.SUFFIX, FormerPositions.SUFFIX)) {
            Files.deleteIfExists(Path.of(bitmap + suffix));
        }
    }
}
