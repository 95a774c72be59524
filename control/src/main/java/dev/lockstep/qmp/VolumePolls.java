package dev.lockstep.qmp;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The command with which another host polls many volumes in one exchange.
///
/// The client adds and removes polls, each a command for one volume, which must not block. An exchange returns only
/// the outcomes that have changed, so an idle one has the same size for any number of volumes. A complete exchange runs
/// the polls of its connection; a partial one runs only those that are new or whose volume has changed.
public final class VolumePolls implements CommandHandler {
    /// The command. `add` lists objects with `id`, `volume`, `execute`, `arguments` and `lazy`; `remove` lists IDs;
    /// `partial` is a Boolean. The reply lists objects with `id`, and either `return`, or `class` and `desc`.
    public static final String COMMAND = "poll-volumes";

    /// A lazy poll runs at every so many complete exchanges, and after [QmpServer#markChanged].
    private static final int LAZY_EXCHANGES = 10;

    /// Bounds the memory of one connection.
    private static final int POLLS_MAX = 50_000;

    private final QmpServer.Volumes volumes;
    private final Map<Caller, Map<Long, Poll>> byConnection = new ConcurrentHashMap<>();

    private VolumePolls(QmpServer.Volumes volumes) {
        this.volumes = volumes;
    }

    static void register(QmpServer host, QmpServer.Volumes volumes) {
        List<Parameter> arguments = List.of(
                new Parameter(
                        "add",
                        Parameter.Type.ARRAY,
                        true,
                        "Polls to add or replace: objects with `id`, `volume`, `execute`, `arguments` and `lazy`."),
                new Parameter("remove", Parameter.Type.ARRAY, true, "The IDs of polls to remove."),
                new Parameter(
                        "partial",
                        Parameter.Type.BOOLEAN,
                        true,
                        "Whether to run only the polls that are new or whose volume has changed."));
        host.register(
                new CommandType(
                        COMMAND,
                        "Runs this connection's polls, each a command for one volume, and returns the outcomes that have changed. Hosts use it as their heartbeat.",
                        new ArgumentType.Structure(COMMAND + "-arg", arguments, false)),
                new VolumePolls(volumes));
    }

    @Override
    public JsonNode run(ObjectNode arguments, Caller caller) throws IOException, InterruptedException {
        Map<Long, Poll> known = byConnection.get(caller);
        Map<Long, Poll> polls = known == null ? new ConcurrentHashMap<>() : known;
        if (known == null) {
            byConnection.put(caller, polls);
            caller.whenGone(() -> {
                byConnection.remove(caller);
                polls.values().forEach(Poll::disconnect);
            });
        }
        for (JsonNode id : arguments.path("remove")) {
            Poll removed = polls.remove(id.asLong());
            if (removed != null) {
                removed.disconnect();
            }
        }
        for (JsonNode added : arguments.path("add")) {
            if (polls.size() >= POLLS_MAX || !(added.get("arguments") instanceof ObjectNode given)) {
                throw new QmpException(
                        "a poll needs 'arguments', and a connection may have %d polls".formatted(POLLS_MAX));
            }
            polls.computeIfAbsent(
                            added.path("id").asLong(),
                            _ -> new Poll(added.path("volume").asString(), caller.description()))
                    .set(
                            new Commands.Request(added.path("execute").asString(), given),
                            added.path("lazy").asBoolean());
        }

        boolean partial = arguments.path("partial").asBoolean();
        ArrayNode changed = Json.array();
        for (Map.Entry<Long, Poll> poll : polls.entrySet()) {
            ObjectNode outcome = poll.getValue().runAndCompare(partial);
            if (outcome != null) {
                changed.addObject().put("id", poll.getKey()).setAll(outcome);
            }
        }
        return changed;
    }

    /// One poll. To its command it is a connection, which ends when the poll is removed or the real connection ends.
    private final class Poll implements Caller {
        private final String volume;
        private final String description;
        private final Queue<Runnable> goneActions = new ConcurrentLinkedQueue<>();
        private volatile boolean gone;

        // Used only by the connection's thread.
        private Commands.@Nullable Request request;
        private @Nullable QmpServer monitor;
        private @Nullable ObjectNode last;
        private boolean lazy;
        private int skipped;
        private long changesSeen;

        Poll(String volume, String description) {
            this.volume = volume;
            this.description = description;
        }

        /// Sets the command. Its next outcome counts as changed.
        void set(Commands.Request next, boolean isLazy) {
            lazy = isLazy;
            request = next;
            last = null;
        }

        /// Runs the command, and returns its outcome; null if that is unchanged.
        @Nullable
        ObjectNode runAndCompare(boolean partial) throws InterruptedException {
            boolean unchanged = last != null && monitor != null && monitor.changes() == changesSeen;
            if (unchanged && (partial || (lazy && ++skipped < LAZY_EXCHANGES))) {
                return null;
            }
            skipped = 0;
            ObjectNode outcome = Json.object();
            try {
                outcome.set("return", execute());
            } catch (IOException | RuntimeException e) {
                ErrorClass kind = e instanceof QmpException error ? error.errorClass() : ErrorClass.GENERIC_ERROR;
                outcome.put("class", kind.wireName()).put("desc", String.valueOf(e.getMessage()));
            }
            if (outcome.equals(last)) {
                return null;
            }
            last = outcome;
            return outcome;
        }

        private JsonNode execute() throws IOException, InterruptedException {
            QmpServer before = monitor;
            QmpServer current = volumes.monitorOf(volume);
            monitor = current;
            changesSeen = current.changes();
            if (current.isClosed() || (before != null && !before.equals(current))) {
                throw new QmpException("the node of '%s' has stopped or restarted".formatted(volume));
            }
            return current.run(Objects.requireNonNull(request), this);
        }

        @Override
        public String description() {
            return description;
        }

        @Override
        public void whenGone(Runnable action) {
            goneActions.add(action);
            if (gone) {
                disconnect();
            }
        }

        @Override
        public void disconnect() {
            gone = true;
            for (Runnable action = goneActions.poll(); action != null; action = goneActions.poll()) {
                action.run();
            }
        }
    }
}
