package dev.lockstep.repagent.agent;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.repagent.Position;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The last position of a volume on each hub that it has left. A hub that has started without its drive has another
/// history, and the real hub must recognise the volume afterwards.
///
/// **Format:** one line for each history, newest first, with the volume's name and the three numbers of the [Position].
record FormerPositions(Volume volume) {
    static final String SUFFIX = ".former";

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final int LINES_MAX = 16;

    /// Returns the position that the volume had in a history.
    Optional<Position> find(long history) {
        return read().stream()
                .filter(line -> line.startsWith(prefix(history)) && line.matches(".* \\d{1,18} \\d{1,18}"))
                .map(line -> line.split(" "))
                .map(words -> new Position(history, Long.parseLong(words[2]), Long.parseLong(words[3])))
                .findFirst();
    }

    /// Records that the volume leaves a position for another history. A volume without a token has no former positions:
    /// the file is then that of an earlier disk.
    void leave(Position left) {
        String line = prefix(left.history()) + left.token() + " " + left.acknowledged();
        List<String> lines = Stream.concat(
                        Stream.of(line), read().stream().filter(it -> !it.startsWith(prefix(left.history()))))
                .limit(LINES_MAX)
                .toList();
        try {
            if (left.token() == 0) {
                FileCalls.run(() -> Files.deleteIfExists(file()));
            } else {
                AtomicFile.replace(file(), it -> Files.write(SideFiles.createIfMissing(it, volume.logFile), lines));
            }
        } catch (IOException e) {
            LOG.warn("cannot write {}, so the previous hub would ask for consent: {}", file(), e.getMessage());
        }
    }

    private List<String> read() {
        try {
            return FileCalls.call(() -> Files.readAllLines(file()));
        } catch (NoSuchFileException _) {
            return List.of();
        } catch (IOException e) {
            LOG.warn("cannot read {}: {}", file(), e.getMessage());
            return List.of();
        }
    }

    private String prefix(long history) {
        return volume.name + " " + history + " ";
    }

    private Path file() {
        return Path.of(volume.logFile + SUFFIX);
    }
}
