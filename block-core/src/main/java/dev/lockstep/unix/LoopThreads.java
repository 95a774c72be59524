package dev.lockstep.unix;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// The threads that run one event loop in turns, after the leader/followers pattern.
///
/// The *leader* runs the loop. To execute a blocking *job*, it gives up the lead, and takes it again afterwards. A
/// *follower* wakes only if the loop has an event meanwhile. A job therefore costs no thread switch, and one that hangs
/// delays nothing else. Each turn happens before the next, so the loop's state needs no lock.
///
/// A *call* that is expected to return at once keeps the lead ([#beginCall]). If it hangs, the [Watchdog] replaces the
/// leader.
///
/// A loop has one thread while it is idle, and otherwise one more than it has jobs.
public final class LoopThreads {
    /// Stands for the descriptor of a loop that has none. Such a loop accepts no jobs.
    public static final int NO_SOURCE = -1;

    /// Limits the jobs of all loops of the process, and with them the threads.
    private static final Semaphore JOBS = new Semaphore(128);

    /// How long a follower waits. It then ends, or takes a turn, so the loop's timers are at most this late.
    private static final int FOLLOW_MILLIS = 1000;

    private static final int SOURCE_KEY = 1;
    private static final int SIGNAL_KEY = 2;
    private static final ScopedValue<Boolean> IS_LOOP_THREAD = ScopedValue.newInstance();

    /// The state of the loop after a turn.
    public enum Turn {
        /// It needs another turn, even without an event.
        BUSY,
        /// It needs no turn before its descriptor is readable or [LoopThreads#wake] is called.
        IDLE,
        ENDED
    }

    /// An event loop. Only the leader calls it.
    public interface Loop {
        /// Calls [LoopThreads#finishJobs] and handles the events that are due. It may throw only [LeadLost].
        ///
        /// @param maySleep whether it may wait for events, because no job is running
        Turn turn(boolean maySleep);
    }

    /// Ends a thread that has lost the lead during a call. Its turn must let this pass, and change nothing more.
    public static final class LeadLost extends Error {
        private static final long serialVersionUID = 1;

        /// Creates the error, without a stack trace.
        public LeadLost() {
            super(null, null, false, false);
        }
    }

    private record Job(Runnable work, Runnable then) {}

    private final Loop loop;
    private final int source;
    private final int followMillis;
    private final ThreadFactory factory;
    private final Epoll epoll;
    private final Descriptor signal;
    private final AtomicReference<@Nullable Thread> leader = new AtomicReference<>();
    private final Queue<Job> finished = new ConcurrentLinkedQueue<>();

    /// The threads that have no job, including the leader. It is never 0 while the loop runs.
    private final AtomicInteger available = new AtomicInteger(1);

    /// Whether the loop needs a turn. It is set before `leader` is read, and read after `leader` is cleared.
    private volatile boolean needsTurn;

    /// Whether `source` may wake a follower. A stale value costs only a system call or a wake-up.
    private volatile boolean armed;

    private volatile boolean ended;

    /// Counts the starts and the ends of calls, so it is odd during one.
    private final AtomicLong calls = new AtomicLong();

    private final Watchdog.Samples samples = new Watchdog.Samples();

    // The remaining fields belong to the leader.

    private final Queue<Job> queued = new ArrayDeque<>();

    /// The jobs that are queued, running or in `finished`.
    private int jobs;

    /// @param source a descriptor that is readable while the loop has events. It stays open until the loop has ended
    public LoopThreads(Loop loop, int source, ThreadFactory factory) throws IOException {
        this(loop, source, factory, FOLLOW_MILLIS);
    }

    LoopThreads(Loop loop, int source, ThreadFactory factory, int followMillis) throws IOException {
        this.followMillis = followMillis;
        this.loop = loop;
        this.source = source;
        this.factory = factory;
        epoll = new Epoll();
        Descriptor opened = null;
        try {
            opened = Descriptor.eventFd();
            String failure = "cannot wait for the events of a loop";
            Syscall.check(epoll.control(Epoll.ADD, opened.number(), Epoll.EACH_WRITE, SIGNAL_KEY), failure);
            if (source != NO_SOURCE) {
                Syscall.check(epoll.control(Epoll.ADD, source, 0, SOURCE_KEY), failure);
            }
        } catch (IOException e) {
            epoll.close();
            if (opened != null) {
                opened.close();
            }
            throw e;
        }
        signal = opened;
    }

    /// Whether the calling thread belongs to a loop, and so serves a client's request.
    public static boolean isCurrent() {
        return IS_LOOP_THREAD.isBound();
    }

    /// Starts the loop.
    public void start() {
        startThread(this::serve);
    }

    /// Whether a thread is the leader. Thread-safe.
    public boolean isLeader(Thread thread) {
        return thread.equals(leader.get());
    }

    /// Causes a turn. A leader that sleeps within its turn must be woken by the loop's own means. Thread-safe.
    public void wake() {
        needsTurn = true;
        if (leader.get() == null) {
            signal.signal();
        }
    }

    /// Runs a job after the current turn. Only the leader calls this.
    ///
    /// @param work may block, and must not touch the loop's state
    /// @param then runs in a later turn, unless the loop has ended
    /// @return false if the process has too many jobs, or the loop has [#NO_SOURCE]
    public boolean offer(Runnable work, Runnable then) {
        if (source == NO_SOURCE || !JOBS.tryAcquire()) {
            return false;
        }
        jobs++;
        queued.add(new Job(work, then));
        return true;
    }

    /// Runs the second part of the jobs whose work has ended, and returns whether there were any.
    public boolean finishJobs() {
        boolean any = false;
        for (Job job = finished.poll(); job != null; job = finished.poll()) {
            jobs--;
            any = true;
            job.then.run();
        }
        return any;
    }

    /// Begins a call that may hang, and returns its number. Only the leader calls this. The next turn may begin at any
    /// time until [#endCall], so the loop's state must be consistent, and the call must not touch it.
    public long beginCall() {
        long call = calls.getPlain() + 1;
        if (call == 1) {
            Watchdog.add(this);
        }
        calls.setRelease(call);
        return call;
    }

    /// Ends a call, and returns whether the caller is still the leader. If not, it must throw [LeadLost].
    public boolean endCall(long call) {
        return calls.compareAndSet(call, call + 1);
    }

    /// Takes a sample for the watchdog, and returns whether the loop has been in a call since the last one.
    boolean replaceBlockedLeader() {
        long call = calls.get();
        boolean isInCall = (call & 1) == 1;
        if (samples.isStuckAt(call) && isInCall) {
            startThread(() -> {
                if (endCall(call)) {
                    leader.set(null);
                    serve();
                }
            });
        }
        return isInCall || samples.hasMoved();
    }

    private void startThread(Runnable task) {
        Runnable body = () -> {
            try {
                ScopedValue.where(IS_LOOP_THREAD, true).run(task);
            } catch (LeadLost _) {
                // Its successor counts as available in its place.
            }
        };
        factory.newThread(body).start();
    }

    private void serve() {
        while (!ended) {
            Job job = lead();
            if (job != null) {
                run(job);
                available.incrementAndGet();
            } else if (!follow()) {
                return;
            }
        }
    }

    /// Takes turns unless another thread does, until the loop is idle or has a job for the caller.
    private @Nullable Job lead() {
        needsTurn = true;
        while (needsTurn && leader.compareAndSet(null, Thread.currentThread())) {
            if (armed) {
                arm(false);
            }
            Turn turn;
            do {
                needsTurn = false;
                turn = loop.turn(jobs == 0);
            } while (turn != Turn.ENDED && queued.isEmpty() && (turn == Turn.BUSY || jobs == 0));
            if (turn == Turn.ENDED) {
                end();
                return null;
            }
            Job job = takeJob();
            if (turn == Turn.BUSY || !queued.isEmpty()) {
                needsTurn = true;
            }
            arm(true);
            leader.set(null);
            if (job != null) {
                if (needsTurn) {
                    signal.signal();
                }
                return job;
            }
        }
        return null;
    }

    /// Takes the next job, and makes sure that another thread remains for the loop.
    private @Nullable Job takeJob() {
        Job job = queued.poll();
        if (job != null && !leaveIfSpare()) {
            try {
                startThread(this::serve);
            } catch (OutOfMemoryError _) {
                runElsewhere(job);
                return null;
            }
        }
        return job;
    }

    /// Waits for an event, and returns false if the thread is no longer needed.
    private boolean follow() {
        // The signal must stay open until each follower has seen the end of the loop.
        long key = signal.use(() -> epoll.await(followMillis));
        if (key == SOURCE_KEY) {
            armed = false;
        }
        return key != Epoll.NONE || !leaveIfSpare();
    }

    /// Stops counting the caller as available, unless no other thread is.
    private boolean leaveIfSpare() {
        return available.getAndUpdate(count -> Math.max(1, count - 1)) > 1;
    }

    private void arm(boolean on) {
        armed = on;
        long _ = epoll.control(Epoll.MODIFY, source, on ? Epoll.ONCE : 0, SOURCE_KEY);
    }

    private void run(Job job) {
        try {
            job.work.run();
        } catch (RuntimeException | Error e) {
            Thread.currentThread().getUncaughtExceptionHandler().uncaughtException(Thread.currentThread(), e);
        }
        JOBS.release();
        finished.add(job);
    }

    private void runElsewhere(Job job) {
        Thread.startVirtualThread(() -> {
            run(job);
            wake();
        });
    }

    /// The caller keeps the lead, and all followers wake and end.
    private void end() {
        ended = true;
        Watchdog.remove(this);
        queued.forEach(this::runElsewhere);
        long _ = epoll.control(Epoll.MODIFY, signal.number(), Epoll.WHILE_READABLE, SIGNAL_KEY);
        signal.signal();
        epoll.close();
        signal.close();
    }
}
