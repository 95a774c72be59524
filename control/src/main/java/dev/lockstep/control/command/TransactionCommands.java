package dev.lockstep.control.command;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobGroup;
import dev.lockstep.block.open.Options;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Deque;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The `transaction` command, and the commands that run a single action.
@SuppressWarnings("InvalidBlockTag")
public final class TransactionCommands {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.daemon");

    private final Graph graph;
    private final List<ActionKind<?>> kinds;

    /// Whether the jobs of a transaction complete individually or as a group.
    enum CompletionMode {
        INDIVIDUAL,
        GROUPED
    }

    /// The settings of a whole transaction.
    record Properties(
            @Argument(otherwise = "\"individual\"") CompletionMode completionMode) {}

    /// One action.
    record Action(ActionKind.Type type, Options data) {}

    /// Arguments of `transaction`.
    record Transaction(List<Action> actions, @Nullable Properties properties) {}

    /// Creates the commands for these action types.
    ///
    /// @param kinds all action types except `abort`
    public TransactionCommands(Graph graph, Collection<ActionKind<?>> kinds) {
        this.graph = graph;
        this.kinds = List.copyOf(kinds);
    }

    public List<Command<?>> commands() {
        List<Command<?>> all = new ArrayList<>();
        kinds.forEach(kind -> all.add(kind.command(this)));
        all.add(Command.action("transaction", Transaction.class, this::run));
        return all;
    }

    private void run(Transaction asked) throws IOException {
        boolean grouped = asked.properties() != null && asked.properties().completionMode() == CompletionMode.GROUPED;
        List<TransactionAction> actions = new ArrayList<>();
        JobGroup group = new JobGroup();
        for (Action action : asked.actions()) {
            TransactionAction read = kind(action.type()).read(action.data());
            if (grouped) {
                read.join(group);
            }
            actions.add(read);
        }
        run(actions.toArray(TransactionAction[]::new));
    }

    private ActionKind<?> kind(ActionKind.Type type) throws QmpException {
        return kinds.stream()
                .filter(kind -> kind.type() == type)
                .findFirst()
                .orElseThrow(() -> new QmpException("Transaction aborted using Abort action"));
    }

    /// Runs actions atomically.
    void run(TransactionAction... actions) throws IOException {
        Deque<TransactionAction> prepared = new ArrayDeque<>();
        boolean done = false;
        try {
            Set<Node> touched = new LinkedHashSet<>();
            Set<Node> drained = new LinkedHashSet<>();
            for (TransactionAction action : actions) {
                action.prepare().forEach(node -> (action.onlyDrains(node) ? drained : touched).add(node));
                prepared.push(action);
            }
            try (Change change = graph.change(Drain.TIMEOUT, touched, drained)) {
                for (TransactionAction action : actions) {
                    action.apply(change);
                }
                change.commitSwitch();
                done = true;
                Attempts<IOException> last = new Attempts<>(IOException.class);
                List.of(actions).forEach(action -> last.make(action::settle));
                last.finish();
            }
        } finally {
            for (TransactionAction action : prepared) {
                if (done) {
                    action.succeeded();
                } else {
                    abandon(action);
                }
            }
        }
    }

    /// Only logs its own failure, so that the client receives the original error.
    private static void abandon(TransactionAction action) {
        try {
            action.abandon();
        } catch (IOException | RuntimeException e) {
            LOG.warn("cannot roll back an action of a failed transaction: {}", e.toString());
        }
    }
}
