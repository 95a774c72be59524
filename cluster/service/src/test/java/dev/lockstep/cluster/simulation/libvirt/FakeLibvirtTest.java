package dev.lockstep.cluster.simulation.libvirt;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.cluster.snapshot.Frozen;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Runs the contract against the fake, and tests the faults that only the fake can have at a chosen time.
@Slow
class FakeLibvirtTest extends LibvirtContract {
    private static final Path SOCKET = Path.of("/run/contract.sock");
    private static final HostRecord BRAVO =
            new HostRecord("bravo", "bravo", "bravo:10900", "bravo:10901", 1 << 30, HostRecord.Mode.ACTIVE);

    /// An export that counts its writes, and the machines that use it.
    private static final class Bench implements Controls {
        final Hypervisors site = new Hypervisors(new Topology(), (_, _) -> connect(), (_, _) -> false);
        long sizeBytes = DISK_BYTES;
        int serverStops;
        int connections;
        int writes;

        Bench() {
            site.on("alpha").setLacking(UNMET, true);
            site.setWorkloads(instance -> () -> {
                instance.disk(NAME).write(0, ByteBuffer.allocate(512), Set.of());
                return Duration.ofMillis(200);
            });
        }

        FakeInstance start() throws IOException, InterruptedException {
            site.on("alpha").define(Domains.of(NAME, SOCKET, List.of(NAME)).xml());
            return site.on("alpha").start(NAME);
        }

        int writesDuring(Duration time) throws InterruptedException {
            int before = writes;
            Time.sleep(time);
            return writes - before;
        }

        private BlockDevice connect() throws IOException {
            if (sizeBytes == 0) {
                throw new IOException("Connection refused");
            }
            long announced = sizeBytes;
            int server = serverStops;
            connections++;
            return new BlockDevice() {
                @Override
                public long size() {
                    return announced;
                }

                @Override
                public void read(long offset, ByteBuffer target) throws BlockException {
                    if (server != serverStops) {
                        throw new BlockException(BlockException.Kind.GONE, "the server has ended");
                    }
                }

                @Override
                public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                    read(offset, source);
                    writes++;
                }

                @Override
                public void close() {
                    connections--;
                }
            };
        }

        @Override
        public void cause(Event event) throws IOException, InterruptedException {
            FakeInstance instance = site.instances().getFirst();
            switch (event) {
                case SUSPEND -> instance.suspend();
                case RESET -> instance.reboot();
                case SNAPSHOT, DELETE_SNAPSHOT -> instance.setHasSnapshots(event == Event.SNAPSHOT);
                case MANAGED_SAVE -> instance.save();
                case SIGKILL -> instance.crash();
                case SIGTERM -> instance.terminate();
            }
        }

        @Override
        public void stopExport() {
            sizeBytes = 0;
            serverStops++;
        }

        @Override
        public void startExport(long bytes) {
            sizeBytes = bytes;
        }
    }

    @Override
    protected void onMachines(Check check) {
        Simulator.run(1, _ -> {}, () -> {
            Bench bench = new Bench();
            check.run(new Machines(bench.site.on("alpha"), bench.site.on("bravo"), BRAVO, SOCKET, SOCKET, bench));
            Time.sleep(Duration.ofSeconds(1));
            assertEquals(0, bench.connections);
        });
    }

    @Test
    void a_guest_rides_out_an_outage_that_is_shorter_than_its_reconnect_delay() {
        Simulator.run(1, _ -> {}, () -> {
            Bench bench = new Bench();
            FakeInstance guest = bench.start();
            bench.stopExport();
            assertEquals(0, bench.writesDuring(Duration.ofSeconds(40)));
            bench.startExport(DISK_BYTES);
            assertTrue(bench.writesDuring(Duration.ofSeconds(20)) > 0);
            assertEquals(Instance.RUNNING, guest.state());
        });
    }

    @Test
    void a_freeze_stops_the_workload_until_its_time_limit() {
        Simulator.run(1, _ -> {}, () -> {
            Bench bench = new Bench();
            Frozen frozen = bench.site.on("alpha").freeze(bench.start().uuid());
            assertEquals(0, bench.writesDuring(Duration.ofSeconds(19)));
            assertTrue(bench.writesDuring(Duration.ofSeconds(2)) > 0);
            assertThrows(IOException.class, frozen::thaw);
        });
    }

    @Test
    void a_migration_whose_sender_is_killed_leaves_the_guest_on_its_source() {
        Simulator.run(1, _ -> {}, () -> {
            Bench bench = new Bench();
            FakeInstance guest = bench.start();
            var _ = bench.site.on("bravo").receive(_ -> true);
            SimulatedProcess sender = Simulator.current().process("service");
            sender.start("migrate", () -> bench.site.on("alpha").migrate(guest.uuid(), BRAVO, SOCKET));
            Time.sleep(Duration.ofSeconds(1));
            assertEquals(Instance.PAUSED, bench.site.on("bravo").state(guest.uuid()));
            sender.kill();

            assertTrue(bench.writesDuring(Duration.ofSeconds(5)) > 0);
            assertEquals("alpha", guest.machine());
            assertEquals(Instance.OFF, bench.site.on("bravo").state(guest.uuid()));
            assertEquals(1, bench.connections);
        });
    }

    @Test
    void a_power_failure_ends_the_guest_and_keeps_its_definition() {
        Simulator.run(1, _ -> {}, () -> {
            Bench bench = new Bench();
            FakeInstance guest = bench.start();
            FakeLibvirt alpha = bench.site.on("alpha");
            alpha.powerOff();
            assertEquals(0, bench.writesDuring(Duration.ofSeconds(5)));
            assertFalse(guest.state().isActive());
            alpha.powerOn();
            assertEquals(Instance.OFF, alpha.state(guest.uuid()));
            assertEquals(2, alpha.start(NAME).boot());
        });
    }
}
