package dev.lockstep.control.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.job.LiveListener;
import dev.lockstep.block.job.LiveWork;
import dev.lockstep.block.job.OnError;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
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
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The daemon's jobs and the commands that control them. Most commands exist twice: as `job-*`, and as the legacy
/// `block-job-*`, which call the job ID `device`.
@SuppressWarnings("InvalidBlockTag")
public final class JobCommands implements LiveListener {
    /// The type of mirror jobs.
    public static final String MIRROR = "mirror";

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.daemon");

    /// How long a query waits for an aborting job.
    private static final Duration ABORT_TIMEOUT = Duration.ofMillis(200);

    private static final String CHANGED = "JOB_STATUS_CHANGE";
    private static final String READY = "BLOCK_JOB_READY";
    private static final String PENDING = "BLOCK_JOB_PENDING";
    private static final String COMPLETED = "BLOCK_JOB_COMPLETED";
    private static final String CANCELLED = "BLOCK_JOB_CANCELLED";
    private static final String ERROR = "BLOCK_JOB_ERROR";

    /// The events that jobs emit.
    public static final List<String> EVENTS = List.of(CHANGED, READY, PENDING, COMPLETED, CANCELLED, ERROR);

    private final BiConsumer<String, ObjectNode> event;

    /// The newest first.
    private final List<LiveJob> jobs = new CopyOnWriteArrayList<>();

    /// The job IDs that are in use or reserved.
    private final Set<String> taken = ConcurrentHashMap.newKeySet();

    /// The names of the nodes that each job keeps busy, by job ID.
    private final Map<String, Set<String>> busy = new ConcurrentHashMap<>();

    private final JobGuards guards = new JobGuards();

    /// The jobs that were completing when the daemon began to stop.
    private final Set<LiveJob> completing = ConcurrentHashMap.newKeySet();

    private volatile boolean isStopping;

    /// Names a job.
    record Named(String id) {}

    /// Names a job in the legacy commands.
    record LegacyJobArgs(String device) {}

    /// Arguments of `block-job-cancel`.
    record Cancelling(
            String device, @Argument(otherwise = "false") boolean force) {}

    /// Arguments of `block-job-set-speed`.
    record Speed(String device, long speed) {}

    /// The kinds of jobs that can be changed.
    enum Changeable {
        MIRROR
    }

    /// Arguments of `block-job-change`.
    record Changing(String id, Changeable type, CopyMode copyMode) {}

    /// Creates an empty job table.
    ///
    /// @param event sends an event to all clients
    public JobCommands(BiConsumer<String, ObjectNode> event) {
        this.event = event;
    }

    public List<Command<?>> commands() {
        List<Command<?>> all = new ArrayList<>();
        addVerb(all, "pause", LiveJob::pause);
        addVerb(all, "resume", LiveJob::resume);
        addVerb(all, "complete", LiveJob::complete);
        for (boolean legacy : List.of(false, true)) {
            String prefix = legacy ? "block-job-" : "job-";
            all.add(Command.action(
                    prefix + "finalize",
                    Named.class,
                    named -> (legacy ? findLegacy(named.id()) : find(named.id())).finish()));
            all.add(Command.action(
                    prefix + "dismiss",
                    Named.class,
                    named -> (legacy ? findLegacy(named.id()) : find(named.id())).dismiss()));
        }
        all.add(Command.action(
                "job-cancel", Named.class, named -> find(named.id()).cancel(true)));
        all.add(Command.action(
                "block-job-cancel",
                Cancelling.class,
                asked -> findLegacy(asked.device()).cancel(asked.force())));
        all.add(Command.action(
                "block-job-set-speed",
                Speed.class,
                asked -> findLegacy(asked.device()).setSpeed(checkSpeed(asked.speed()))));
        all.add(Command.action(
                "block-job-change",
                Changing.class,
                asked -> findLegacy(asked.id()).setWriteBlocking(asked.copyMode() == CopyMode.WRITE_BLOCKING)));
        all.add(Command.query("query-jobs", _ -> infos(JobCommands::info, _ -> true)));
        all.add(Command.query("query-block-jobs", _ -> infos(JobCommands::blockInfo, ImageWork::isOnDisk)));
        return all;
    }

    private void addVerb(List<Command<?>> all, String verb, IoConsumer<LiveJob, BlockException> action) {
        all.add(Command.action("job-" + verb, Named.class, named -> action.run(find(named.id()))));
        all.add(Command.action(
                "block-job-" + verb, LegacyJobArgs.class, named -> action.run(findLegacy(named.device()))));
    }

    /// Validates a new job's arguments and returns its ID.
    ///
    /// @throws QmpException if the ID is invalid or in use, or the speed is negative
    public String id(JobArguments wanted, String device, Names names) throws QmpException {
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

    /// Fails if a job ID is in use.
    void requireUnused(String id) throws QmpException {
        if (named(id).isPresent() || taken.contains(id)) {
            throw used(id);
        }
    }

    private static QmpException used(String id) {
        return new QmpException("Job ID '%s' already in use".formatted(id));
    }

    /// Reserves a job ID until [#startPromised] or [#release].
    public void promise(String id) throws QmpException {
        if (named(id).isPresent() || !taken.add(id)) {
            throw used(id);
        }
    }

    /// Releases a reserved job ID.
    public void release(String id) {
        boolean _ = taken.remove(id);
    }

    private static long checkSpeed(long speed) throws QmpException {
        if (speed < 0) {
            throw new QmpException("Parameter 'speed' expects a non-negative value");
        }
        return speed;
    }

    /// Whether one job uses both nodes, in which case the link between them is frozen.
    public boolean haveBoth(Node one, Node other) {
        return jobs.stream().anyMatch(job -> has(job, one.name()) && has(job, other.name()));
    }

    /// Whether a job that has not ended uses one of these nodes.
    public boolean uses(String id, List<Node> nodes) {
        return nodes.stream().map(Node::name).anyMatch(busy.getOrDefault(id, Set.of())::contains);
    }

    private boolean has(LiveJob job, String node) {
        return job.status().compareTo(Status.CONCLUDED) < 0
                && busy.getOrDefault(job.id(), Set.of()).contains(node);
    }

    /// Fails if a job uses a node.
    ///
    /// @param called the name under which the command refers to the node
    public void requireFree(String node, String called) throws QmpException {
        for (LiveJob job : jobs) {
            if (has(job, node)) {
                throw new QmpException(
                        "Node '%s' is busy: block device is in use by block job: %s".formatted(called, job.type()));
            }
        }
    }

    /// Fails if a running job's [JobGuard] rejects a new user of a node.
    public void requireUsable(Node node, boolean writes, String user) throws QmpException {
        guards.check(node, writes, user);
    }

    /// Sets the guard of a job whose ID is reserved, and which is certain to start.
    public void guard(String id, JobGuard guard, Names names) {
        guards.add(id, guard, names);
    }

    /// Reserves a job ID, or aborts the job's work and throws if the ID was taken meanwhile.
    public void promise(String id, LiveWork work) throws QmpException {
        try {
            promise(id);
        } catch (QmpException e) {
            work.abort();
            throw e;
        }
    }

    /// Reserves the ID and starts a job, which keeps `nodes` busy.
    public void start(String id, String type, JobTerms terms, LiveWork work, Collection<Node> nodes)
            throws QmpException {
        promise(id, work);
        startPromised(id, type, terms, work, nodes);
    }

    /// Starts a job whose ID is reserved.
    public void startPromised(String id, String type, JobTerms terms, LiveWork work, Collection<Node> nodes) {
        busy.put(id, nodes.stream().map(Node::name).collect(Collectors.toUnmodifiableSet()));
        new LiveJob(id, type, terms, work, this).start();
    }

    /// Gives the jobs that are completing a time-out to end at full speed. Then cancels all jobs without waiting for
    /// them, so that guest requests that wait for a job's target continue.
    public void cancelAll() {
        isStopping = true;
        List<LiveJob> awaited = jobs.stream()
                .filter(job ->
                        job.isCompleting() && job.status().compareTo(Status.CONCLUDED) < 0 && !completing.contains(job))
                .toList();
        completing.addAll(awaited);
        applyToAll(jobs, job -> {
            if (completing.contains(job)) {
                job.setSpeed(0);
            } else {
                job.cancel(true);
            }
        });
        awaitAll(awaited);
        applyToAll(awaited, job -> job.cancel(true));
    }

    /// Whether jobs are cancelled because the daemon stops.
    public boolean isStopping() {
        return isStopping;
    }

    private static void applyToAll(List<LiveJob> jobs, IoConsumer<LiveJob, BlockException> verb) {
        for (LiveJob job : jobs) {
            try {
                verb.run(job);
            } catch (BlockException _) {
                // The job is already ending.
            }
        }
    }

    /// Cancels all jobs and waits for them, up to one time-out for all.
    ///
    /// @throws IOException if a job that was completing has not succeeded
    public void close() throws IOException {
        cancelAll();
        awaitAll(jobs);
        List<LiveJob> awaited = List.copyOf(completing);
        completing.clear();
        for (LiveJob job : awaited) {
            BlockException error = job.error();
            if (job.status().compareTo(Status.CONCLUDED) < 0 || job.isCancelled() || error != null) {
                throw new IOException(
                        "cannot complete job '%s' before the stop: %s. Keep the disk's images, and repeat the job"
                                .formatted(
                                        job.id(),
                                        error == null
                                                ? "it is paused, or its target is too slow"
                                                : error.getMessage()));
            }
        }
    }

    private static void awaitAll(List<LiveJob> jobs) {
        long end = System.nanoTime() + Drain.TIMEOUT.toNanos();
        jobs.forEach(job -> job.awaitEnd(Duration.ofNanos(Math.max(0, end - System.nanoTime()))));
    }

    private LiveJob find(String id) throws QmpException {
        return find(id, new QmpException("Job not found"));
    }

    private LiveJob findLegacy(String id) throws QmpException {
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

    /// Reading the status waits for a job's last status change, so a client that has received it finds the ID free.
    private Optional<LiveJob> named(String id) {
        return jobs.stream()
                .filter(job -> job.id().equals(id) && job.status() != Status.NULL)
                .findFirst();
    }

    @Override
    public void changed(LiveJob job, Status status) {
        switch (status) {
            case CREATED -> jobs.addFirst(job);
            case CONCLUDED -> busy.remove(job.id());
            case NULL -> {
                jobs.remove(job);
                release(job.id());
            }
            default -> {}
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
        guards.remove(job.id());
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

    /// Formats one job for a query.
    private interface Shown {
        ObjectNode of(LiveJob job);
    }

    private ArrayNode infos(Shown info, Predicate<LiveJob> wanted) {
        ArrayNode all = Json.array();
        for (LiveJob job : jobs) {
            // QEMU answers no query while a job aborts, so clients do not expect that status.
            job.letGiveUp(ABORT_TIMEOUT);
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
        job.lost()
                .forEach(range -> info.withArrayProperty("lost")
                        .addObject()
                        .put("offset", range.offset())
                        .put("length", range.length()));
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
        if (job.type().equals(MIRROR)) {
            info.put("actively-synced", job.isSynced());
        }
        return putEnd(info, job);
    }

    /// Adds the error of a failed or cancelled job.
    private static ObjectNode putEnd(ObjectNode info, LiveJob job) {
        boolean ends = job.status().compareTo(Status.ABORTING) >= 0;
        return ends && job.isCancelled() ? info.put("error", "Operation canceled") : putError(info, job);
    }

    private static ObjectNode putError(ObjectNode info, LiveJob job) {
        BlockException error = job.error();
        return error == null ? info : info.put("error", text(error, ImageWork.isOnDisk(job)));
    }

    /// Clients match I/O errors by their `strerror` text. The log has the details.
    private static String text(BlockException error, boolean onDisk) {
        if (onDisk && error.kind() == BlockException.Kind.DENIED && error.getCause() instanceof BlockException cause) {
            // A backup whose snapshot broke reports the error that broke it.
            return text(cause, true);
        }
        return switch (error.kind()) {
            case IO, GONE, TIMEOUT -> "Input/output error";
            case NO_SPACE -> "No space left on device";
            case DENIED -> onDisk ? "Operation not permitted" : error.getMessage();
            default -> error.getMessage();
        };
    }

    /// The QMP name of an enum constant.
    public static String name(Enum<?> value) {
        return value.name().toLowerCase(Locale.ROOT);
    }
}
