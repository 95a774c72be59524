package dev.lockstep.repagent.site;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.repagent.TestTls;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A real hub and the hosts of its agents. Their time runs up to 50 times as fast as real time. `HubSiteTest` is an
/// example.
public final class HubSite implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(10);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(250);

    public interface Condition {
        boolean holds() throws IOException;
    }

    private final SiteTime time = new SiteTime();

    /// The hub's wall clock.
    public final HostClock clock = new HostClock(time);

    public final HubDrive drive;

    /// The retention period at the next start of the hub.
    public Duration keep = Duration.ofDays(1);

    /// The greatest lag of a protected machine at the next start of the hub.
    public Duration maxLag = Duration.ofSeconds(10);

    /// The limit for all journals at the next start of the hub.
    public long spaceBytes = Long.MAX_VALUE;

    private final Path root;
    private final List<SourceHost> sources = new ArrayList<>();
    private final Random random = Seeds.scrambled(Seeds.get());
    private @Nullable Hub hub;

    /// Creates a site whose hub does not run yet.
    public HubSite(Path root) {
        this.root = root;
        drive = new HubDrive(directory());
    }

    /// Returns the hub's directory.
    public Path directory() {
        return root.resolve("replicas");
    }

    /// Adds a host with blank disks, whose agent does not run yet.
    public SourceHost addSource(String machine, long diskBytes, String... volumes) throws IOException {
        SourceHost source = new SourceHost(
                machine,
                root.resolve("s" + sources.size()),
                new HostClock(time),
                new SlowLink(time, root.resolve("agents")));
        sources.add(source);
        for (String volume : volumes) {
            source.blankDisk(volume, diskBytes);
        }
        return source;
    }

    public void startHub() throws IOException {
        drive.mount();
        HubOptions options = new HubOptions(
                directory(),
                keep,
                spaceBytes,
                socket("agents"),
                socket("exports"),
                socket("monitor"),
                TestTls.NONE,
                maxLag);
        hub = SiteRuntime.on(clock, drive, () -> Hub.start(options, new Hub.OwnUserOnly(false, false)));
    }

    public boolean isHubRunning() {
        return hub != null;
    }

    private Address socket(String name) {
        return new Address.Unix(root.resolve(name));
    }

    /// Stops the hub as SIGTERM does.
    public void stopHub() throws IOException {
        closeHub(false);
    }

    /// Ends the hub as SIGKILL does, or as a power cut.
    public void killHub(boolean cutsPower) throws IOException {
        drive.set(Fault.DEAD);
        for (SourceHost source : sources) {
            source.link.disconnect();
        }
        try {
            closeHub(cutsPower);
        } catch (IOException _) {
            // The drive rejects a killed hub's writes.
        }
    }

    private void closeHub(boolean cutsPower) throws IOException {
        try {
            boolean _ = SiteRuntime.on(clock, drive, () -> {
                Objects.requireNonNull(hub).close();
                return true;
            });
        } finally {
            hub = null;
            drive.unmount(cutsPower, random);
        }
    }

    /// Runs a QMP command for a machine.
    ///
    /// @param arguments further names and values, in turns
    public JsonNode execute(String command, String machine, Object... arguments) throws IOException {
        ObjectNode json = Json.object().put("machine", machine);
        for (int i = 0; i < arguments.length; i += 2) {
            switch (arguments[i + 1]) {
                case Boolean flag -> json.put((String) arguments[i], flag);
                case Number number -> json.put((String) arguments[i], number.longValue());
                case Object text -> json.put((String) arguments[i], text.toString());
            }
        }
        return SiteRuntime.on(clock, drive, () -> Objects.requireNonNull(hub).execute(command, json));
    }

    /// Returns a machine's entry in `hub-status`, or a missing node.
    public JsonNode status(String machine) throws IOException {
        JsonNode all =
                SiteRuntime.on(clock, drive, () -> Objects.requireNonNull(hub).execute("hub-status", Json.object()));
        for (JsonNode entry : all) {
            if (entry.path("name").asString().equals(machine)) {
                return entry;
            }
        }
        return all.path(machine);
    }

    public String state(String machine) throws IOException {
        return status(machine).path("state").asString();
    }

    public void awaitState(String machine, String state) throws IOException {
        if (!within(TIMEOUT, () -> state(machine).equals(state))) {
            throw new AssertionError("%s is not %s: %s".formatted(machine, state, status(machine)));
        }
    }

    /// Creates a named recovery point, as soon as the hub can.
    public void mark(String machine, String name) throws IOException {
        await(() -> {
            try {
                return execute("hub-mark", machine, "name", name).isObject();
            } catch (IOException _) {
                return !state(machine).isEmpty() && names(machine).contains(name);
            }
        });
    }

    /// Returns the names of a machine's named recovery points, oldest first.
    public List<String> names(String machine) throws IOException {
        List<String> names = new ArrayList<>();
        execute("hub-points", machine)
                .forEach(point -> names.add(point.path("name").asString()));
        names.removeIf(String::isEmpty);
        return names;
    }

    /// Connects to an export of the hub, such as `vm1/V1@monday`.
    public RemoteDevice connect(String export) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(socket("exports"), export)));
    }

    /// Reads a whole export of the hub.
    public byte[] read(String export) throws IOException {
        try (RemoteDevice disk = connect(export)) {
            return DiskModel.read(disk, 0, (int) disk.size());
        }
    }

    /// Sets how many times as fast as real time the site's time runs at most.
    public void setSpeed(int factor) {
        time.setSpeed(factor);
    }

    /// Returns the site's time since its creation.
    public Duration elapsed() {
        return Duration.ofNanos(time.nanos());
    }

    /// Lets the site's time pass.
    public void pass(Duration duration) {
        time.sleepUntil(time.nanos() + duration.toNanos());
    }

    /// Advances all clocks at once, as if the hosts had been suspended.
    public void skip(Duration duration) {
        time.skip(duration);
    }

    /// Waits for a condition by the site's time, and returns whether it holds.
    public boolean within(Duration timeout, Condition condition) throws IOException {
        for (long left = timeout.toNanos(); left > 0; ) {
            long start = time.nanos();
            if (condition.holds()) {
                return true;
            }
            pass(POLL_INTERVAL);
            // The time also runs while this thread loads classes or waits for a processor.
            left -= Math.min(time.nanos() - start, 10 * POLL_INTERVAL.toNanos());
        }
        return condition.holds();
    }

    public void await(Condition condition) throws IOException {
        assertTrue(within(TIMEOUT, condition), "the condition does not hold after ten simulated minutes");
    }

    @Override
    public void close() throws IOException {
        try (time) {
            for (SourceHost source : sources) {
                if (source.isRunning()) {
                    source.kill();
                }
            }
            if (hub != null) {
                killHub(false);
            }
        }
    }
}
