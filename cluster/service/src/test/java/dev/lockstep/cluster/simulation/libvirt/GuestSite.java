package dev.lockstep.cluster.simulation.libvirt;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.GuestStatus.State;
import dev.lockstep.cluster.service.GuestDeletion;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Predicate;
import org.junit.jupiter.api.function.Executable;

/// A simulated cluster of three hosts for scenarios with [CountingGuest]s. Each scenario begins with the guest [#VM]
/// running on `alpha`, and must end with a cluster in which nothing needs attention.
final class GuestSite {
    static final String VM = "vm1";
    static final long RESTART_AFTER_SECONDS = 5;
    static final long VOLUME_BYTES = 1 << 20;
    static final long WAIT_SECONDS = 120;

    /// Ample time for the service to copy a firmware file into its volume.
    private static final Duration FIRMWARE_LAG = Duration.ofSeconds(1);

    private static final Duration BOOT_TIME = Duration.ofSeconds(3);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(500);

    interface Scenario {
        void run(GuestSite site) throws IOException, InterruptedException;
    }

    interface Command<T> {
        T run(ClusterClient client) throws IOException, InterruptedException;
    }

    final Site site;
    final SimulatedHost alpha;
    final SimulatedHost bravo;
    final SimulatedHost charlie;
    private final Map<String, CountingGuest> lastBoots = new HashMap<>();

    private GuestSite(Site site) {
        this.site = site;
        alpha = site.host("alpha");
        bravo = site.host("bravo");
        charlie = site.host("charlie");
        site.hypervisors().setWorkloads(instance -> {
            CountingGuest guest = new CountingGuest(instance);
            lastBoots.put(instance.name(), guest);
            return guest;
        });
    }

    static void run(Scenario scenario) throws IOException {
        runEmpty(site -> {
            site.add(VM);
            scenario.run(site);
        });
    }

    /// Runs a scenario that begins without a guest. `-Dlockstep.seed` gives it another order of events.
    static void runEmpty(Scenario scenario) throws IOException {
        Site.run(Seeds.get(), 3, cluster -> {
            GuestSite site = new GuestSite(cluster);
            scenario.run(site);
            site.awaitHealthy();
        });
    }

    /// Creates the volumes of a domain with two disks, UEFI variables and a TPM, and returns the domain.
    Domains prepare(String name) throws IOException, InterruptedException {
        for (String part : List.of("vda", "vdb", "nvram", "tpm")) {
            createVolume(name + "-" + part);
        }
        return Domains.of(name, Site.SOCKET, List.of(name + "-vda", name + "-vdb"))
                .withUefi(name + "-nvram")
                .withTpm(name + "-tpm");
    }

    void createVolume(String name) throws IOException, InterruptedException {
        var _ = ask(client -> client.create(name, VOLUME_BYTES, 3));
    }

    /// Adds a guest on `alpha`, and waits until it writes.
    void add(String name) throws IOException, InterruptedException {
        alpha.libvirt().define(prepare(name).xml());
        assertEquals(State.RUNNING, admit(name).state());
        CountingGuest _ = awaitBoot(name, 1);
    }

    /// Runs `guest add` on `alpha`.
    GuestStatus admit(String name) throws IOException, InterruptedException {
        try (ClusterClient client = alpha.client()) {
            return client.call(
                            GuestCalls.ADD, new GuestCalls.Add(name, RESTART_AFTER_SECONDS, null, true, WAIT_SECONDS))
                    .status();
        }
    }

    /// Runs a command on the last host that serves, which is not the guest's at first.
    <T> T ask(Command<T> command) throws IOException, InterruptedException {
        SimulatedHost host = site.hosts().reversed().stream()
                .filter(SimulatedHost::isServing)
                .findFirst()
                .orElseThrow(() -> new IOException("no host serves"));
        try (ClusterClient client = host.client()) {
            return command.run(client);
        }
    }

    <A extends Record> void call(Call<A, ?> call, A arguments) throws IOException, InterruptedException {
        Object _ = ask(client -> client.call(call, arguments));
    }

    void start(String name) throws IOException, InterruptedException {
        call(GuestCalls.START, new GuestCalls.Start(name, false, WAIT_SECONDS));
    }

    void stop(String name) throws IOException, InterruptedException {
        call(GuestCalls.STOP, new GuestCalls.Stop(name, false, WAIT_SECONDS));
    }

    GuestDeletion.Inventory inventory(String name) throws IOException, InterruptedException {
        return ask(client -> client.call(GuestDeletion.LIST, new GuestCalls.Describe(name)));
    }

    void delete(String name) throws IOException, InterruptedException {
        call(GuestDeletion.DELETE, inventory(name).confirm(false));
    }

    Set<String> volumes() {
        return charlie.catalog().volumes().keySet();
    }

    void migrate(String name, String host) throws IOException, InterruptedException {
        call(GuestCalls.MIGRATE, new GuestCalls.Migrate(name, host, WAIT_SECONDS));
    }

    GuestStatus status(String name) throws IOException, InterruptedException {
        return ask(ClusterClient::status).guests().stream()
                .filter(it -> it.name().equals(name))
                .findFirst()
                .orElseThrow(() -> new IOException("there is no guest " + name));
    }

    void awaitStatus(String name, Predicate<GuestStatus> condition) throws InterruptedException {
        await(() -> {
            GuestStatus status = status(name);
            return require(condition.test(status), status);
        });
    }

    void awaitNote(String name, String text) throws InterruptedException {
        awaitStatus(
                name, status -> status.notes().stream().anyMatch(it -> it.text().contains(text)));
    }

    /// Returns the last boot of a guest.
    CountingGuest guest(String name) {
        return Objects.requireNonNull(lastBoots.get(name), name);
    }

    SimulatedHost hostOf(String name) {
        return site.host(guest(name).instance().machine());
    }

    /// Stores a word in a guest, and lets its firmware state reach the volumes.
    void write(String name, String word) throws IOException, InterruptedException {
        guest(name).write(word);
        Time.sleep(FIRMWARE_LAG);
    }

    /// Waits until a guest has booted exactly this often and writes, and checks that it has lost no write.
    CountingGuest awaitBoot(String name, int boots) throws InterruptedException {
        await(() -> require(site.hypervisors().boots(name) >= boots && lastBoots.containsKey(name), status(name)));
        CountingGuest guest = guest(name);
        int steps = guest.steps();
        await(() -> require(guest.steps() > steps + 1, status(name)));
        assertEquals(boots, site.hypervisors().boots(name), "boots of " + name);
        assertEquals(0, guest.faults(), "lost writes, or writes of a second instance");
        return guest;
    }

    void awaitHealthy() throws InterruptedException {
        await(() -> {
            var status = ask(ClusterClient::status);
            return require(!status.needsAttention() && status.unsettled().isEmpty(), status.attention());
        });
    }

    /// Cuts or repairs all links of a host.
    void setConnected(SimulatedHost host, boolean connected) {
        site.topology().setCut(host.name(), SimulatedEtcd.EXTERNAL, !connected);
        site.hosts().stream()
                .filter(it -> !it.equals(host))
                .forEach(it -> site.topology().setCut(host.name(), it.name(), !connected));
    }

    /// Shuts a host down together with its guests.
    static void shutDown(SimulatedHost host) throws InterruptedException {
        host.shutDown(Duration.ZERO);
    }

    static void reboot(SimulatedHost host) throws InterruptedException {
        shutDown(host);
        Time.sleep(BOOT_TIME);
        host.start();
        host.awaitStart();
    }

    /// Whether a client on a host can write to a volume. It uses a block that no guest does.
    boolean mayWrite(SimulatedHost host, String volume) throws IOException {
        try (BlockDevice device = host.network().open(RemoteOptions.of(new NbdUri(Site.EXPORT, volume)))) {
            device.write(VOLUME_BYTES / 2, ByteBuffer.allocate(4096), Set.of());
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    private static boolean require(boolean condition, Object seen) throws IOException {
        if (!condition) {
            throw new IOException(seen.toString());
        }
        return true;
    }

    /// Waits until a condition holds. An exception counts as false.
    static void await(Task.Work<Boolean> condition) throws InterruptedException {
        Deadline deadline = Deadline.after(Duration.ofSeconds(WAIT_SECONDS));
        String last = "false";
        do {
            try {
                if (condition.run()) {
                    return;
                }
            } catch (IOException e) {
                last = String.valueOf(e.getMessage());
            }
        } while (deadline.pause(POLL_INTERVAL));
        throw new AssertionError("the condition does not hold: " + last);
    }

    /// Checks that a condition holds for some time.
    static void assertHolds(Duration time, Task.Work<Boolean> condition) throws IOException, InterruptedException {
        for (Deadline deadline = Deadline.after(time); deadline.pause(POLL_INTERVAL); ) {
            assertTrue(condition.run());
        }
    }

    static void assertRejected(String cause, Executable command) {
        String message = String.valueOf(assertThrows(IOException.class, command).getMessage());
        assertTrue(message.contains(cause), message);
    }
}
