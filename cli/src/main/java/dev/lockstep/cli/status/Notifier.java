package dev.lockstep.cli.status;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.status.Alarm.Change;
import dev.lockstep.cluster.catalog.RecordJson;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Logs the changes that the [Alarm] announces, and keeps them in a file until each channel has delivered them.
/// For one thread.
final class Notifier {
    /// Its messages are logged at the default level.
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.monitor");

    /// A channel that never works keeps only the newest changes.
    private static final int BACKLOG_MAX = 500;

    /// The longest wait between two attempts: an hour at the default interval.
    private static final int RETRY_ROUNDS_MAX = 256;

    /// The content of the state file.
    ///
    /// @param undelivered by the name of the channel
    record Stored(int version, Alarm alarm, Map<String, List<Change>> undelivered) {}

    private final Path file;
    private final String host;
    private final Map<String, Message.Channel> channels;
    private final Stored state;

    /// For how many rounds each channel has had undelivered changes.
    private final Map<String, Integer> waiting = new HashMap<>();

    Notifier(Path file, String host, Map<String, Message.Channel> channels) {
        this.file = file;
        this.host = host;
        this.channels = channels;
        state = load(file);
        state.undelivered().keySet().retainAll(channels.keySet());
    }

    private static Stored load(Path file) {
        try {
            if (Files.exists(file)) {
                return RecordJson.parse(Files.readString(file), Stored.class);
            }
        } catch (IOException e) {
            LOG.warn("cannot read {}, so present problems are reported again: {}", file, Failure.sentence(e));
        }
        return new Stored(1, new Alarm(), new HashMap<>());
    }

    /// Takes the reports of one round.
    void observe(List<Report> reports, Instant now) throws InterruptedException {
        List<Change> changes = state.alarm().observe(reports, now);
        if (!changes.isEmpty()) {
            changes.forEach(change -> LOG.info("{}", Message.line(change)));
            for (String name : channels.keySet()) {
                List<Change> backlog = state.undelivered().computeIfAbsent(name, _ -> new ArrayList<>());
                backlog.addAll(changes);
                backlog.subList(0, Math.max(0, backlog.size() - Math.max(BACKLOG_MAX, changes.size())))
                        .clear();
            }
            waiting.clear();
            save();
        }
        for (Map.Entry<String, Message.Channel> channel : channels.entrySet()) {
            deliver(channel.getKey(), channel.getValue());
        }
    }

    /// Tries in the rounds 1, 2, 4, 8 and so on.
    private void deliver(String name, Message.Channel channel) throws InterruptedException {
        List<Change> backlog = state.undelivered().get(name);
        if (backlog == null) {
            return;
        }
        int round = waiting.merge(name, 1, Integer::sum);
        if (Integer.bitCount(round) == 1 || round % RETRY_ROUNDS_MAX == 0) {
            try {
                channel.deliver(Message.of(host, backlog));
                state.undelivered().remove(name);
                save();
            } catch (IOException e) {
                LOG.warn("cannot deliver a message through {}, and will try again: {}", name, Failure.sentence(e));
            }
        }
    }

    /// A full or failed drive must not stop the messages.
    private void save() {
        try {
            AtomicFile.replace(file, RecordJson.text(state));
        } catch (IOException e) {
            LOG.warn("cannot write {}, so a restart may repeat a message: {}", file, Failure.sentence(e));
        }
    }
}
