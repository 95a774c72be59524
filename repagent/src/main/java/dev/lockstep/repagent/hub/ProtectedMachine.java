package dev.lockstep.repagent.hub;

import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.MachineRecord.Recovered;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A machine whose disks the hub keeps, and what its operator does with it.
final class ProtectedMachine implements Closeable {
    private static final Logger LOG = LoggerFactory.getLogger(ProtectedMachine.class);
    private static final String TEST = "test";
    private static final Duration MARK_PATIENCE = Duration.ofSeconds(60);
    private static final Duration CHANGE_PATIENCE = Duration.ofSeconds(5);
    private static final Duration LAST_PATIENCE = Duration.ofSeconds(5);

    /// Those who use exports.
    interface Clients {
        /// Hangs up on them.
        void leave(Export export) throws InterruptedException;

        /// Whether there are any.
        boolean use(Export export);
    }

    /// So long nobody has used a machine's disks before it goes home: a guest may start again.
    private static final int QUIET_SECONDS = 5;
    private static final long SECOND_NANOS = 1_000_000_000L;

    private final String name;
    private final MachineDisks disks;
    private final Clients clients;
    private final Views views = new Views(InstantSource.system());
    private final Progress progress;
    private final Verifier verifier;

    /// Guards: link, test, recovered and the record. Held while one of them changes, which may take
    /// as long as the disks do; nobody who serves clients waits for it.
    private final ReentrantLock changing = new ReentrantLock();

    private volatile @Nullable AgentLink link;
    private volatile @Nullable Branch test;
    private volatile @Nullable Branch recovered;
    private volatile @Nullable Homecoming coming;

    private ProtectedMachine(String name, HostFolder folder, Clients clients) throws IOException {
        this.name = name;
        this.progress = new Progress(name);
        this.disks = MachineDisks.open(folder, progress);
        this.clients = clients;
        this.verifier = new Verifier(name, disks);
    }

    static ProtectedMachine open(String name, HostFolder folder, Clients clients) throws IOException {
        ProtectedMachine machine = new ProtectedMachine(name, folder, clients);
        Recovered runs = machine.disks.record().recovered();
        if (runs != null) {
            List<Segment> since = machine.journal().since(runs.segment());
            if (since.isEmpty()) {
                throw new IOException("%s was recovered to a moment that its journal has no longer: restore %s"
                        .formatted(name, folder.path()));
            }
            machine.recovered = Branch.recovered(name, machine.disks, since.getFirst(), false);
        } else {
            Branch.forget(machine.disks);
        }
        machine.verifier.computeMissingChecksums();
        return machine;
    }

    Verifier verifier() {
        return verifier;
    }

    String name() {
        return name;
    }

    /// Its oldest moment has gone, since the disk is nearly full.
    void spared() {
        progress.spared();
    }

    /// What its disks held before.
    Journal journal() {
        return disks.replica().journal();
    }

    /// Follows an agent until it leaves.
    ///
    /// @throws IOException with the reason why it is not taken, or no longer
    void follow(Message.Hello hello, MessageChannel channel) throws IOException, InterruptedException {
        Message.Welcome welcome = welcome(hello);
        channel.write(welcome);
        channel.flush();
        if (!(channel.read() instanceof Message.ReportVmVolumes(List<Message.Volume> volumes))) {
            throw new IOException("the agent did not report its volumes");
        }
        if (welcome.returning()) {
            Branch runsHere = recovered;
            if (runsHere == null) {
                throw new IOException("%s has just come home".formatted(name));
            }
            disks.checkAllIn(volumes);
            Set<Integer> _ = greet(channel, volumes);
            goHome(new Homecoming(channel, runsHere.written()), runsHere);
            return;
        }
        AgentLink joined = join(channel, volumes);
        try {
            joined.run();
        } finally {
            changing.lock();
            try {
                link = link == joined ? null : link;
            } finally {
                changing.unlock();
            }
        }
    }

    /// What an earlier connection brought is applied before, so that the agent is told of it.
    private Message.Welcome welcome(Message.Hello hello) throws IOException, InterruptedException {
        if (!changing.tryLock(CHANGE_PATIENCE.toSeconds(), TimeUnit.SECONDS)) {
            throw new IOException("%s is being changed at the hub; it goes on when that is done".formatted(name));
        }
        try {
            MachineRecord record = disks.record();
            boolean isKnown = hello.generation().equals(record.generation());
            Recovered runs = record.recovered();
            boolean isOldSide = runs != null
                    && (hello.generation().equals(runs.before())
                            || hello.generation().equals(Protocol.RETURNING));
            if (runs != null && runs.returning() && isOldSide) {
                return new Message.Welcome(
                        Protocol.VERSION, runs.before(), journal().confirmed(), true);
            }
            checkRunsThere();
            if (hello.generation().equals(Protocol.RETURNING)
                    && record.volumes().isEmpty()) {
                throw new IOException(("the disks of %s are half one state and half another, since another hub was"
                                + " bringing them up to date: let the agent call that one")
                        .formatted(name));
            }
            if (!isKnown && link != null) {
                throw new IOException(
                        "another agent protects %s at the moment: give this machine another name".formatted(name));
            }
            endLink();
            if (!isKnown || record.volumes().isEmpty()) {
                record = record.with(UUID.randomUUID());
                disks.store(record);
            }
            return new Message.Welcome(
                    Protocol.VERSION, record.generation(), journal().confirmed(), false);
        } finally {
            changing.unlock();
        }
    }

    private void checkRunsThere() throws IOException {
        if (disks.record().recovered() != null) {
            throw new IOException(("%s was recovered at the hub and runs there, so nothing is taken from its old"
                            + " side; to bring it home say there: lockstep hub return %s")
                    .formatted(name, name));
        }
    }

    private AgentLink join(MessageChannel channel, List<Message.Volume> volumes)
            throws IOException, InterruptedException {
        changing.lock();
        try {
            checkRunsThere();
            endLink();
            Set<Integer> present = greet(channel, volumes);
            AgentLink joined = new AgentLink(
                    name, progress, channel, disks.replica(), disks.record().volumes(), present);
            link = joined;
            return joined;
        } finally {
            changing.unlock();
        }
    }

    /// @return the numbers of the disks that the agent has
    private Set<Integer> greet(MessageChannel channel, List<Message.Volume> volumes) throws IOException {
        List<Integer> numbers = disks.take(volumes);
        List<Volume> known = disks.record().volumes();
        for (int number : numbers) {
            channel.write(new Message.StartProtect(number, known.get(number).name()));
        }
        return Set.copyOf(numbers);
    }

    /// Has the agent's disks follow those here, until nobody has used these for a while. Then it
    /// has the machine back.
    private void goHome(Homecoming home, Branch branch) throws IOException, InterruptedException {
        Homecoming old = coming;
        if (old != null) {
            old.end();
        }
        changing.lock();
        try {
            if (recovered != branch || coming != old) {
                throw new IOException("%s comes home over another connection".formatted(name));
            }
            coming = home;
        } finally {
            changing.unlock();
        }
        try {
            follow(home, branch);
        } finally {
            home.ended();
        }
    }

    private void follow(Homecoming home, Branch branch) throws IOException, InterruptedException {
        home.compare();
        int quietSeconds = 0;
        while (quietSeconds < QUIET_SECONDS) {
            boolean isUsed = home.follow() || branch.exports().stream().anyMatch(clients::use);
            quietSeconds = isUsed ? 0 : quietSeconds + 1;
            home.ask();
            // Nothing signals that a client has left or that nobody comes.
            LockSupport.parkNanos(SECOND_NANOS);
        }
        changing.lock();
        try {
            recovered = null;
            for (Export export : branch.exports()) {
                clients.leave(export);
            }
            while (home.follow()) {
                // What was written last.
            }
            // The guest goes on there while the images here become what it has. If that is broken
            // off, the agent's generation is not known here, and everything is compared.
            MachineRecord now =
                    new MachineRecord(UUID.randomUUID(), disks.record().volumes(), null);
            disks.store(now);
            UUID generation = UUID.randomUUID();
            home.handOver(new Message.Handover(generation));
            progress.hurry(false);
            try (branch) {
                branch.fold(disks.replica());
            }
            Branch.forget(disks);
            disks.store(now.with(generation));
        } finally {
            recovered = disks.record().recovered() == null ? null : branch;
            coming = null;
            changing.unlock();
        }
    }

    private void endLink() throws IOException, InterruptedException {
        AgentLink old = link;
        if (old != null) {
            old.end();
            link = null;
        }
    }

    /// The export of a volume.
    ///
    /// @param when as [When] has it, `test`, or null: the disk that was recovered, or the newest
    ///     moment
    /// @throws IOException with one sentence if there is none
    Export export(String volume, @Nullable String when) throws IOException {
        int number =
                disks.record().volumes().stream().map(Volume::name).toList().indexOf(volume);
        if (number < 0) {
            throw new IOException("%s has no volume '%s'".formatted(name, volume));
        }
        Branch branch = when == null ? recovered : when.equals(TEST) ? test : null;
        if (branch != null) {
            return branch.exports().get(number);
        }
        if (when == null && disks.record().recovered() != null) {
            throw new IOException("%s is going home at this moment".formatted(name));
        }
        if (TEST.equals(when)) {
            throw new IOException("no recovery of %s is being tried: lockstep hub test %s".formatted(name, name));
        }
        String title = "%s/%s%s".formatted(name, volume, when == null ? "" : "@" + when);
        return views.get(title, clients, () -> disks.replica().view(title, number, When.find(journal(), when), false));
    }

    /// What a listing shows: the newest moment of each volume, and what can be written to.
    List<Export> exports() {
        List<Export> all = new ArrayList<>();
        for (Volume volume : disks.record().volumes()) {
            try {
                all.add(export(volume.name(), null));
            } catch (IOException _) {
                // There is no moment of it yet.
            }
        }
        Branch tried = test;
        if (tried != null) {
            all.addAll(tried.exports());
        }
        return all;
    }

    /// What the machine is at this moment.
    MachineStatus status() {
        Homecoming home = coming;
        return MachineStatus.of(
                name, disks, link != null, test != null, progress, home == null ? null : home.leftBytes());
    }

    /// The moments that there are, oldest first.
    List<RecoveryPoint> moments() {
        return journal().moments();
    }

    /// Gives a name to this moment.
    RecoveryPoint mark(String mark, boolean quiesce) throws IOException, InterruptedException {
        if (!Protocol.NAME.matcher(mark).matches() || mark.equals(TEST)) {
            throw new IOException("'%s' is no name for a moment".formatted(mark));
        }
        if (moments().stream().anyMatch(moment -> moment.name().equals(mark))) {
            throw new IOException("%s has a moment '%s' already".formatted(name, mark));
        }
        AgentLink agent = link;
        if (agent == null) {
            throw new IOException("the agent of %s is not connected".formatted(name));
        }
        Message.Point point = progress.await(mark, quiesce, agent, MARK_PATIENCE);
        if (!point.exact()) {
            throw new IOException("%s is not whole here yet, %d bytes are to come: try again when it is protected"
                    .formatted(name, point.staleBytes()));
        }
        if (quiesce && !point.quiesced()) {
            throw new IOException(("the moment '%s' is there, but the guest was not frozen for it: its agent needs"
                            + " a --freeze-hook that works, and says why one has failed")
                    .formatted(mark));
        }
        return moments().stream()
                .filter(moment -> moment.name().equals(mark))
                .findFirst()
                .orElseThrow(() -> new IOException("the moment was not kept: try again"));
    }

    /// Begins to try a recovery.
    Branch test(@Nullable String when) throws IOException {
        changing.lock();
        try {
            if (test != null) {
                throw new IOException("a recovery of %s is being tried already: end it with --end".formatted(name));
            }
            Branch begun = Branch.forTest(name, disks, When.find(journal(), when));
            test = begun;
            return begun;
        } finally {
            changing.unlock();
        }
    }

    /// Ends that, and forgets what was written.
    void endTest() throws IOException, InterruptedException {
        changing.lock();
        try {
            Branch tried = test;
            test = null;
            if (tried != null) {
                close(tried);
            }
        } finally {
            changing.unlock();
        }
    }

    /// Goes back to a moment, from which the machine runs here.
    Branch recover(@Nullable String when) throws IOException, InterruptedException {
        changing.lock();
        try {
            if (recovered != null) {
                throw new IOException("%s was recovered already".formatted(name));
            }
            if (when == null) {
                askForLast();
            }
            Segment start = When.find(journal(), when);
            endLink();
            journal().sync();
            Branch.forget(disks);
            Branch begun = Branch.recovered(name, disks, start, true);
            UUID before = disks.record().generation();
            disks.store(disks.record()
                    .with(UUID.randomUUID())
                    .with(new Recovered(start.span().first(), before, false)));
            recovered = begun;
            return begun;
        } finally {
            changing.unlock();
        }
    }

    /// Lets the disks follow those here of the side from which the machine came, as soon as its
    /// agent connects.
    void goHome() throws IOException {
        changing.lock();
        try {
            Recovered runs = disks.record().recovered();
            if (runs == null) {
                throw new IOException("%s does not run here".formatted(name));
            }
            disks.store(disks.record().with(new Recovered(runs.segment(), runs.before(), true)));
        } finally {
            changing.unlock();
        }
    }

    /// A planned change of sides loses nothing, if the agent is still there to answer.
    private void askForLast() throws InterruptedException {
        AgentLink agent = link;
        if (agent != null) {
            try {
                String last = "last-" + Instant.now().getEpochSecond();
                Message.Point _ = progress.await(last, false, agent, LAST_PATIENCE);
            } catch (IOException e) {
                LOG.info("{}: its last moment is what there is: {}", name, e.getMessage());
            }
        }
    }

    private void close(Branch branch) throws IOException, InterruptedException {
        for (Export export : branch.exports()) {
            clients.leave(export);
        }
        branch.close();
    }

    /// Closes views that nobody uses, and forgets moments that need not be kept.
    void tidy(Set<String> used, Thinning thinning) throws IOException {
        views.sweep(used);
        thinning.thin(journal());
    }

    @Override
    public void close() throws IOException {
        verifier.cancel();
        changing.lock();
        try {
            endLink();
            endTest();
            if (recovered != null) {
                close(recovered);
            }
            disks.close();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("interrupted while closing " + name, e);
        } finally {
            changing.unlock();
        }
    }
}
