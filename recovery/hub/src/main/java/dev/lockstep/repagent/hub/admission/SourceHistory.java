package dev.lockstep.repagent.hub.admission;

import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.qmp.Json;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Position;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.core.JacksonException;

/// The position that a machine's source has stored for each volume, kept in `source.json`. One thread at a time
/// changes it.
public final class SourceHistory {
    private static final Logger LOG = LoggerFactory.getLogger(SourceHistory.class);
    private static final String FILE = "source.json";

    /// The entry with the position of the last failback. It is not a valid volume name.
    static final String FAILBACK = "@failback";

    private final LocalDirectory directory;
    private final Map<String, Position> positions = new ConcurrentHashMap<>();

    /// Loads the positions. Without them, agents are admitted by their generation.
    SourceHistory(LocalDirectory directory) {
        this.directory = directory;
        try {
            for (var volume :
                    Json.parse(Files.readString(directory.path().resolve(FILE))).properties()) {
                var json = volume.getValue();
                positions.put(
                        volume.getKey(),
                        new Position(
                                json.path("history").asLong(),
                                json.path("token").asLong(),
                                json.path("acknowledged").asLong()));
            }
        } catch (NoSuchFileException _) {
            // The machine is new, or was stored by an earlier release.
        } catch (IOException | JacksonException e) {
            LOG.warn(
                    "cannot read {} in {}: {}. The next connection replaces it",
                    FILE,
                    directory.path(),
                    e.getMessage());
        }
    }

    Position of(String volume) {
        return positions.getOrDefault(volume, Position.NONE);
    }

    /// Whether the last connection lacked a volume.
    public boolean wasAbsent(String volume) {
        return of(volume).token() < latest().token();
    }

    /// Returns the latest position of any volume.
    Position latest() {
        return positions.values().stream().reduce(Position.NONE, (one, other) -> one.isBefore(other) ? other : one);
    }

    /// Returns a token above `used` and all stored ones. The time orders it after the tokens that a restored hub has
    /// forgotten.
    long nextToken(long used) {
        return Math.max(Math.max(used, latest().token()) + 1, Time.now().toEpochMilli());
    }

    /// Records a position that the agent has reported during its connection.
    void advance(HistoryRes report) {
        if (report.position().token() != 0) {
            store(List.of(report.volume()), report.position());
        }
    }

    /// Records that the agent has stored a position. A full drive does not keep the agent out: the file then has an
    /// earlier position of the same history.
    void store(List<String> volumes, Position position) {
        volumes.forEach(volume -> positions.put(volume, position));
        var json = Json.object();
        positions.forEach((volume, each) -> json.set(volume, Json.of(each)));
        try {
            directory.store(FILE, Json.text(json) + "\n");
        } catch (IOException e) {
            LOG.warn("cannot write {} in {}: {}", FILE, directory.path(), e.getMessage());
        }
    }
}
