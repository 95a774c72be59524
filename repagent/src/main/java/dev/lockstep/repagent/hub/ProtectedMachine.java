package dev.lockstep.repagent.hub;

import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.MachineRecord.Recovered;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import dev.lockstep.repagent.hub.Progress.Disconnect;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/// A machine whose disks the hub keeps, and what its operator does with it.
final class ProtectedMachine implements Closeable {
    static final String TEST = "test";
    private static final Duration CHANGE_PATIENCE = Duration.ofSeconds(5);

    /// Those who use exports.
    interface Clients {
        /// Hangs up on them.
        void leave(Export export) throws InterruptedException;

        /// Whether there are any.
        boolean use(Export export);
    }

    private final String name;
    private final MachineDisks disks;
    private final Clients clients;
    private final Views views = new Views(InstantSource.system());
    private final Progress progress;
    private final Verifier verifier;
    private final MachineEvents events;
    private volatile boolean isStopping;

    /// Guards: link, test, recovered and the record. Held while one of them changes, which may take
    /// as long as the disks do; nobody who serves clients waits for it.
    private final ReentrantLock changing = new ReentrantLock();

    private volatile @Nullable AgentLink link;
    private volatile @Nullable Branch test;
    private volatile @Nullable Branch recovered;
    private volatile @Nullable Homecoming coming;

    private ProtectedMachine(
            String name, HostFolder folder, Clients clients, BiConsumer<String, ObjectNode> sink, boolean hadFailed)
            throws IOException {
        this.name = name;
        this.progress = new Progress(name, this::reportChanges);
        this.disks = MachineDisks.open(folder, progress);
        this.clients = clients;
        this.verifier = new Verifier(name, disks);
        this.events = new MachineEvents(name, hadFailed ? ProtectionState.FAILED : state(), sink);
    }

    /// Opens a machine's directory.
    ///
    /// @param events receives the name and data of each QMP event
    /// @param hadFailed whether the machine was reported as failed until now
    static ProtectedMachine open(
            String name, HostFolder folder, Clients clients, BiConsumer<String, ObjectNode> events, boolean hadFailed)
            throws IOException {
        ProtectedMachine machine = new ProtectedMachine(name, folder, clients, events, hadFailed);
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

    Views views() {
        return views;
    }

    private ProtectionState state() {
        return ProtectionState.of(
                disks.record().recovered(), test != null, journal().hasMoments(), progress);
    }

    /// Logs changes of state and damage, and sends them as events. Does nothing while another thread is
    /// changing the machine: that thread reports the result.
    void reportChanges() {
        if (!isStopping && changing.tryLock()) {
            try {
                events.state(state(), progress);
                events.damage(disks.replica().damage());
            } finally {
                changing.unlock();
            }
        }
    }

    /// Ends a change that was made under the lock.
    private void unlockAndReport() {
        try {
            reportChanges();
        } finally {
            changing.unlock();
        }
    }

    /// Stops the background work and the reports: the hub is about to disconnect all agents.
    void prepareToClose() {
        isStopping = true;
        verifier.cancel();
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
    /// @return the error that ended replication, which has been logged; null if there was none
    /// @throws IOException with the reason why the agent was rejected or a failback was interrupted
    @Nullable
    String follow(Message.Hello hello, MessageChannel channel) throws IOException, InterruptedException {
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
            // The volumes keep their sizes until the failback ends, because the recovered disks have them.
            boolean isSameLayout = disks.checkAllIn(volumes);
            greet(channel, volumes, disks.numbers(volumes));
            goHome(new Homecoming(channel, runsHere.written(), isSameLayout), runsHere);
            return null;
        }
        AgentLink joined = join(channel, volumes);
        Disconnect why = new Disconnect("the connection to the agent failed", false);
        try {
            joined.run();
            why = new Disconnect("the agent has stopped", true);
            return null;
        } catch (IOException e) {
            why = new Disconnect("the connection to the agent ended: " + e.getMessage(), false);
            return String.valueOf(e.getMessage());
        } finally {
            changing.lock();
            try {
                if (link == joined) {
                    link = null;
                    progress.disconnected(why);
                }
            } finally {
                unlockAndReport();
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
            unlockAndReport();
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
            List<Integer> numbers = disks.take(volumes);
            greet(channel, volumes, numbers);
            AgentLink joined = new AgentLink(
                    name, progress, channel, disks.replica(), disks.record().volumes(), Set.copyOf(numbers));
            link = joined;
            progress.connected();
            return joined;
        } finally {
            unlockAndReport();
        }
    }

    private static void greet(MessageChannel channel, List<Message.Volume> volumes, List<Integer> numbers)
            throws IOException {
        for (int index = 0; index < volumes.size(); index++) {
            channel.write(new Message.StartProtect(
                    numbers.get(index), volumes.get(index).name()));
        }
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
            unlockAndReport();
        }
        try {
            follow(home, branch);
        } finally {
            home.ended();
        }
    }

    private void follow(Homecoming home, Branch branch) throws IOException, InterruptedException {
        home.runUntilIdle(() -> branch.exports().stream().anyMatch(clients::use));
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
            // If the agent has more or larger disks, its generation stays unknown, so that everything is compared.
            if (home.isSameLayout()) {
                disks.store(now.with(generation));
            }
            progress.disconnected(
                    new Disconnect("the failback has completed; waiting for the agent to reconnect", true));
        } finally {
            recovered = disks.record().recovered() == null ? null : branch;
            coming = null;
            unlockAndReport();
        }
    }

    private void endLink() throws IOException, InterruptedException {
        AgentLink old = link;
        if (old != null) {
            old.end();
            link = null;
            progress.disconnected(new Disconnect("the agent has opened a new connection", true));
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
            if (number >= branch.exports().size()) {
                throw new IOException(
                        "volume '%s' was added to %s after the recovery test started".formatted(volume, name));
            }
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
        return MachineStatus.of(name, disks, state(), progress, home == null ? null : home.leftBytes());
    }

    /// The moments that there are, oldest first.
    List<RecoveryPoint> moments() {
        return journal().moments();
    }

    /// Creates a named recovery point.
    RecoveryPoint mark(String mark, boolean quiesce) throws IOException, InterruptedException {
        return new NamedPoints(name, journal(), progress, link).create(mark, quiesce);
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
            unlockAndReport();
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
            unlockAndReport();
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
                new NamedPoints(name, journal(), progress, link).createFinal();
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
            unlockAndReport();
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
            unlockAndReport();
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
        prepareToClose();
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
            unlockAndReport();
        }
    }
}
