package dev.lockstep.control;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.job.LiveListener;
import dev.lockstep.block.job.LiveWork;
import dev.lockstep.block.job.OnError;
import dev.lockstep.control.CopyCommands.CopyMode;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiConsumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The jobs that there are, and what may be asked of each. The commands exist twice: `job-pause`
/// and its kin, and the older `block-job-pause` and its kin, which call the job a device.
final class JobCommands implements LiveListener {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.daemon");

    /// How long a query waits for a job that gives up.
    private static final Duration GIVING_UP = Duration.ofMillis(200);

    private static final String CHANGED = "JOB_STATUS_CHANGE";
    private static final String READY = "BLOCK_JOB_READY";
    private static final String PENDING = "BLOCK_JOB_PENDING";
    private static final String COMPLETED = "BLOCK_JOB_COMPLETED";
    private static final String CANCELLED = "BLOCK_JOB_CANCELLED";
    private static final String ERROR = "BLOCK_JOB_ERROR";

    /// What clients may hear of jobs.
    static final List<String> EVENTS = List.of(CHANGED, READY, PENDING, COMPLETED, CANCELLED, ERROR);

    private final BiConsumer<String, ObjectNode> event;

    /// The newest first.
    private final List<LiveJob> jobs = new CopyOnWriteArrayList<>();

    /// The names that jobs have, or are about to have.
    private final Set<String> taken = ConcurrentHashMap.newKeySet();

    /// By job, the names of nodes that nothing else may change meanwhile.
    private final Map<String, Set<String>> busy = new ConcurrentHashMap<>();

    /// Names a job.
    record Named(@Argument("The job.") String id) {}

    /// Names a job as older commands do.
    record Older(@Argument("The job.") String device) {}

    /// Arguments of `block-job-cancel`.
    record Cancelling(
            @Argument("The job.") String device,

            @Argument(
                    value = "Whether one that is ready is given up too; otherwise it ends"
                            + " well, and nothing is put in another's place.",
                    otherwise = "false")
            boolean force) {}

    /// Arguments of `block-job-set-speed`.
    record Speed(
            @Argument("The job.") String device,

            @Argument("How many bytes it may read a second; 0 for no limit.")
            long speed) {}

    /// The kinds of jobs that can be changed.
    enum Changeable {
        MIRROR
    }

    /// Arguments of `block-job-change`.
    record Changing(
            @Argument("The job.") String id,
            @Argument("Its kind.") Changeable type,

            @Argument("The mode from now on; there is no way back to `background`.")
            CopyMode copyMode) {}

    /// Something that is asked of a job.
    private interface Wish {
        void of(LiveJob job) throws BlockException;
    }

    /// @param event sends an event to all clients
    JobCommands(BiConsumer<String, ObjectNode> event) {
        this.event = event;
    }

    List<Command<?>> commands() {
        List<Command<?>> all = new ArrayList<>();
        wish(all, "pause", "Lets a job rest.", LiveJob::pause);
        wish(all, "resume", "Lets a job that rests go on.", LiveJob::resume);
        wish(all, "complete", "Ends a job that is ready.", LiveJob::complete);
        for (boolean older : List.of(false, true)) {
            String prefix = older ? "block-job-" : "job-";
            all.add(Command.action(
                    prefix + "finalize",
                    "Lets a job that waits for that change the graph.",
                    Named.class,
                    named -> (older ? findOlder(named.id()) : find(named.id())).finish()));
            all.add(Command.action(
                    prefix + "dismiss",
                    "Forgets a job that has ended.",
                    Named.class,
                    named -> (older ? findOlder(named.id()) : find(named.id())).dismiss()));
        }
        all.add(Command.action(
                "job-cancel",
                "Gives a job up.",
                Named.class,
                named -> find(named.id()).cancel(true)));
        all.add(Command.action(
                "block-job-cancel",
                "Gives a job up, or ends one that is ready without its last step.",
                Cancelling.class,
                asked -> findOlder(asked.device()).cancel(asked.force())));
        all.add(Command.action(
                "block-job-set-speed",
                "Limits how fast a job reads.",
                Speed.class,
                asked -> findOlder(asked.device()).setSpeed(checkSpeed(asked.speed()))));
        all.add(Command.action(
                "block-job-change",
                "Has the guest's writes wait for the target of a running mirror, so that it converges under any load.",
                Changing.class,
                asked -> findOlder(asked.id()).setWriteBlocking(asked.copyMode() == CopyMode.WRITE_BLOCKING)));
        all.add(Command.query("query-jobs", "Tells of all jobs.", _ -> infos(JobCommands::info, _ -> true)));
        all.add(Command.query(
                "query-block-jobs",
                "Tells of all jobs on disks, in more detail.",
                _ -> infos(JobCommands::blockInfo, ImageWork::isOnDisk)));
        return all;
    }

    private void wish(List<Command<?>> all, String verb, String summary, Wish wish) {
        all.add(Command.action("job-" + verb, summary, Named.class, named -> wish.of(find(named.id()))));
        all.add(Command.action("block-job-" + verb, summary, Older.class, named -> wish.of(findOlder(named.device()))));
    }

    /// The name of a new job on a disk, which nothing else has.
    ///
    /// @throws QmpException if the job cannot be as it is wanted
    String id(JobArguments wanted, String device, Names names) throws QmpException {
        checkSpeed(wanted.speed());
        String id = wanted.jobId();
        if (id == null) {
            Node node = names.graph().node(device);
            id = node == null ? device : names.holder(node).orElse("");
        }
        if (id.isEmpty()) {
            throw new QmpException("Invalid job ID ''");
        }
        requireUnused(id);
        return id;
    }

    /// Fails if there is a job of this name.
    void requireUnused(String id) throws QmpException {
        if (named(id).isPresent() || taken.contains(id)) {
            throw used(id);
        }
    }

    private static QmpException used(String id) {
        return new QmpException("Job ID '%s' already in use".formatted(id));
    }

    /// Keeps a name for a job that [#startPromised] begins, or until [#release].
    void promise(String id) throws QmpException {
        if (named(id).isPresent() || !taken.add(id)) {
            throw used(id);
        }
    }

    /// Ends a [#promise]: the job will never begin.
    void release(String id) {
        boolean _ = taken.remove(id);
    }

    private static long checkSpeed(long speed) throws QmpException {
        if (speed < 0) {
            throw new QmpException("Parameter 'speed' expects a non-negative value");
        }
        return speed;
    }

    /// Whether one job has to do with both nodes, so that a link between them has to stay.
    boolean haveBoth(Node one, Node other) {
        return jobs.stream().anyMatch(job -> has(job, one.name()) && has(job, other.name()));
    }

    private boolean has(LiveJob job, String node) {
        return job.status().compareTo(Status.CONCLUDED) < 0
                && busy.getOrDefault(job.id(), Set.of()).contains(node);
    }

    /// Fails if a job has to do with a node.
    ///
    /// @param called what whoever asks calls the node
    void requireFree(String node, String called) throws QmpException {
        for (LiveJob job : jobs) {
            if (has(job, node)) {
                throw new QmpException(
                        "Node '%s' is busy: block device is in use by block job: %s".formatted(called, job.type()));
            }
        }
    }

    /// Begins a job.
    ///
    /// @param nodes what it has to do with
    /// @throws QmpException if another has taken its name meanwhile; then the work is given up
    void start(String id, String type, JobTerms terms, LiveWork work, Collection<Node> nodes) throws QmpException {
        try {
            promise(id);
        } catch (QmpException e) {
            work.abort();
            throw e;
        }
        startPromised(id, type, terms, work, nodes);
    }

    /// Begins a job whose name is kept for it.
    void startPromised(String id, String type, JobTerms terms, LiveWork work, Collection<Node> nodes) {
        busy.put(id, nodes.stream().map(Node::name).collect(Collectors.toUnmodifiableSet()));
        new LiveJob(id, type, terms, work, this).start();
    }

    /// Ends all jobs at once, and returns when they are over, or wait for requests that hang.
    void close() {
        for (LiveJob job : jobs) {
            try {
                job.cancel(true);
            } catch (BlockException _) {
                // It is ending already.
            }
            job.awaitEnd(Daemon.PATIENCE);
        }
    }

    private LiveJob find(String id) throws QmpException {
        return find(id, new QmpException("Job not found"));
    }

    private LiveJob findOlder(String id) throws QmpException {
        QmpException unknown = new QmpException(ErrorClass.DEVICE_NOT_ACTIVE, "Block job '%s' not found".formatted(id));
        LiveJob found = find(id, unknown);
        if (!ImageWork.isOnDisk(found)) {
            throw unknown;
        }
        return found;
    }

    private LiveJob find(String id, QmpException otherwise) throws QmpException {
        return named(id).orElseThrow(() -> otherwise);
    }

    /// Asking for the status waits for a job that is telling of its end: who has heard that finds its name free.
    private Optional<LiveJob> named(String id) {
        return jobs.stream()
                .filter(job -> job.id().equals(id) && job.status() != Status.NULL)
                .findFirst();
    }

    @Override
    public void changed(LiveJob job, Status status) {
        if (status == Status.CREATED) {
            jobs.addFirst(job);
        } else if (status == Status.CONCLUDED) {
            busy.remove(job.id());
        } else if (status == Status.NULL) {
            jobs.remove(job);
            release(job.id());
        }
        event.accept(CHANGED, Json.object().put("id", job.id()).put("status", name(status)));
    }

    @Override
    public void ready(LiveJob job) {
        event.accept(READY, progress(job));
    }

    @Override
    public void pending(LiveJob job) {
        event.accept(PENDING, Json.object().put("type", job.type()).put("id", job.id()));
    }

    @Override
    public void failed(LiveJob job, Side side, OnError action) {
        event.accept(
                ERROR,
                Json.object()
                        .put("device", job.id())
                        .put("operation", side == Side.SOURCE ? "read" : "write")
                        .put("action", name(action)));
    }

    @Override
    public void ended(LiveJob job) {
        if (!ImageWork.isOnDisk(job)) {
            return;
        }
        BlockException error = job.error();
        if (error != null && error.kind() == BlockException.Kind.DENIED) {
            LOG.warn("{}", error.getMessage());
        }
        ObjectNode how = progress(job);
        putError(how, job);
        event.accept(job.isCancelled() ? CANCELLED : COMPLETED, how);
    }

    private static ObjectNode progress(LiveJob job) {
        return Json.object()
                .put("type", job.type())
                .put("device", job.id())
                .put("len", job.totalBytes())
                .put("offset", job.doneBytes())
                .put("speed", job.bytesPerSecond());
    }

    /// How one job is told of.
    private interface Shown {
        ObjectNode of(LiveJob job);
    }

    private ArrayNode infos(Shown info, Predicate<LiveJob> wanted) {
        ArrayNode all = Json.array();
        for (LiveJob job : jobs) {
            // QEMU answers nobody meanwhile, so clients never see a job of which nothing is left.
            job.letGiveUp(GIVING_UP);
            if (job.status() != Status.NULL && wanted.test(job)) {
                all.add(info.of(job));
            }
        }
        return all;
    }

    private static ObjectNode info(LiveJob job) {
        ObjectNode info = Json.object()
                .put("id", job.id())
                .put("type", job.type())
                .put("status", name(job.status()))
                .put("current-progress", job.doneBytes())
                .put("total-progress", job.totalBytes());
        return putEnd(info, job);
    }

    private static ObjectNode blockInfo(LiveJob job) {
        Status status = job.status();
        ObjectNode info = progress(job)
                .put("busy", status == Status.RUNNING)
                .put("paused", job.isPaused())
                .put("io-status", name(job.ioStatus()))
                .put("ready", status == Status.READY || status == Status.STANDBY)
                .put("status", name(status))
                .put("auto-finalize", job.terms().autoFinalize())
                .put("auto-dismiss", job.terms().autoDismiss());
        if (job.type().equals(CopyCommands.MIRROR)) {
            info.put("actively-synced", job.isSynced());
        }
        return putEnd(info, job);
    }

    /// Adds why a job does not succeed.
    private static ObjectNode putEnd(ObjectNode info, LiveJob job) {
        boolean ends = job.status().compareTo(Status.ABORTING) >= 0;
        return ends && job.isCancelled() ? info.put("error", "Operation canceled") : putError(info, job);
    }

    private static ObjectNode putError(ObjectNode info, LiveJob job) {
        BlockException error = job.error();
        return error == null ? info : info.put("error", text(error, ImageWork.isOnDisk(job)));
    }

    /// Programs know failed requests by the host's words; what failed where is in the log.
    private static String text(BlockException error, boolean onDisk) {
        if (onDisk && error.kind() == BlockException.Kind.DENIED && error.getCause() instanceof BlockException cause) {
            // A backup that has lost its moment tells what kept it from copying.
            return text(cause, true);
        }
        return switch (error.kind()) {
            case IO, GONE, TIMEOUT -> "Input/output error";
            case NO_SPACE -> "No space left on device";
            case DENIED -> onDisk ? "Operation not permitted" : error.getMessage();
            default -> error.getMessage();
        };
    }

    /// A value as the protocol has it.
    static String name(Enum<?> value) {
        return value.name().toLowerCase(Locale.ROOT);
    }
}
