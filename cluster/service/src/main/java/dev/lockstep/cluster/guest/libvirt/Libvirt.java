package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.snapshot.Frozen;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;

/// The libvirt of one host, and the machine on which it runs: all that guests need outside the process, apart from
/// volumes and monitors. Implementations are thread-safe and limit the time of each request; an interrupt ends a call.
/// On a host without libvirt, every request to it fails.
///
/// Requests only execute. Their callers decide, so that the simulation runs the same decisions as a real host.
public interface Libvirt {
    /// The environment variable that names another socket of the helper.
    String SOCKET_VARIABLE = "LOCKSTEP_GUEST_SOCKET";

    /// Returns the libvirt of this machine, behind `lockstep-guest.socket`.
    static Libvirt system(HostRecord self, PairTls tls) {
        String socket = System.getenv().getOrDefault(SOCKET_VARIABLE, "/run/lockstep-guest.sock");
        return new GuestHelper(Path.of(socket), self, tls);
    }

    /// A domain's configuration.
    ///
    /// @param saved whether it has a memory image from `virsh managedsave`
    /// @param next its XML for the next start; empty if it is not persistent
    /// @param live the XML of its instance, or again that for the next start
    /// @param snapshots whether libvirt has snapshots of it
    /// @param revision identifies `next`, or a definition that it has just replaced; empty if it is not persistent
    /// @param storedRevision the last argument of [Libvirt#markStored]; empty if there is none
    record Inspection(
            boolean saved, String next, String live, boolean snapshots, String revision, String storedRevision) {
        /// Whether the definition has changed since the cluster last stored it from this host.
        public boolean hasUnstoredChange() {
            return !next.isEmpty() && !storedRevision.isEmpty() && !revision.equals(storedRevision);
        }
    }

    /// The machine's memory.
    ///
    /// @param availableBytes what the kernel estimates to be available without swapping
    /// @param freeHugeBytes the free memory in huge pages, which `availableBytes` omits, by the bytes of a page
    record Memory(long availableBytes, long freeSwapBytes, Map<Long, Long> freeHugeBytes) {
        /// A further key of `freeHugeBytes`, for the pages of the machine's default size.
        public static final long DEFAULT_HUGE_PAGE = 0;
    }

    /// A change of a domain's state.
    enum Verb {
        START,
        /// Requests a shutdown from the guest, without waiting for it.
        SHUTDOWN,
        DESTROY,
        RESUME,
        /// Makes the instance restart when its guest reboots, whatever its `<on_reboot>` was.
        ALLOW_REBOOT,
        /// Makes a running [#migrate] fail. It fails if there is none.
        CANCEL_MIGRATION,
        /// Deletes the memory image from `virsh managedsave`.
        FORGET,
        /// Ends the effect of [Libvirt#gateTpm].
        UNGATE,
        /// Durably copies the definition to one of the [Libvirt#keptDefinitions].
        KEEP_DEFINITION
    }

    /// Checks with the catalog whether a guest is migrating to this host.
    interface Expected {
        boolean test(String uuid) throws IOException, InterruptedException;
    }

    /// Returns the XML of the domain that has this name, as it applies to the next start.
    String describe(String name) throws IOException;

    Inspection inspect(String uuid) throws IOException;

    /// Makes a domain persistent, and disables libvirt's autostart for it.
    void define(String uuid, String xml) throws IOException;

    /// Removes a domain's definition, the metadata of its snapshots, and the record of [#markStored]. Its file of UEFI
    /// variables remains. Returns libvirt's error; empty if there is none.
    String undefine(String uuid, boolean deletesTpm) throws IOException;

    /// Returns the UUIDs of all domains by name.
    Map<String, String> domains() throws IOException;

    /// Durably records that the cluster has stored an [Inspection#revision]. An empty one clears the record.
    void markStored(String uuid, String revision) throws IOException;

    /// Returns the paths of the files from [Verb#KEEP_DEFINITION] that the operator has not deleted, in order. Each
    /// contains its domain's UUID. It works without libvirt.
    List<String> keptDefinitions() throws IOException;

    /// Returns [Instance#OFF] for an unknown domain. It fails once the host shuts its guests down.
    Instance state(String uuid) throws IOException;

    void run(Verb verb, String uuid) throws IOException;

    /// Returns the permanent state of a domain's TPM; empty if there is none.
    byte[] readTpm(String uuid, String version) throws IOException;

    /// Replaces the permanent state of the TPM of a domain that is not running.
    void writeTpm(String uuid, String version, byte[] state) throws IOException;

    /// A connection to a TPM whose commands wait after each change of its permanent state. Not thread-safe.
    interface GatedTpm extends Closeable {
        /// Returns the permanent state when the TPM waits. Each instance also waits once when the gate finds it.
        byte[] awaitState() throws IOException, InterruptedException;

        /// Lets the TPM complete its command.
        void proceed() throws IOException;
    }

    /// Gates the TPM of a domain's present and later instances, and replaces an earlier connection. When the connection
    /// ends, a running instance stays gated until [Verb#UNGATE]. [#follow] does not report a gated TPM.
    GatedTpm gateTpm(String uuid, String name, String version) throws IOException;

    /// Returns the UUIDs of the domains whose TPM this host's service has gated. It works without libvirt, and does
    /// not block.
    Set<String> gatedTpms();

    /// Returns a file of UEFI variables; empty if it is missing, if the domain is running without it, or if
    /// [#switchNvram] has replaced it.
    byte[] readNvram(String uuid, String path) throws IOException;

    /// Copies a file of UEFI variables into a volume, which the domain's instance uses from then on. It does nothing
    /// unless an instance uses that file. libvirt's XML still names the file, until [#migrate] or a start puts
    /// the instance into a new QEMU process with the `<nvram>` of the next start.
    ///
    /// @param socket the NBD socket of the cluster
    void switchNvram(String uuid, String path, String volume, Path socket) throws IOException;

    /// Returns those of some resources, such as `network default`, that this host has. Each has a description,
    /// which may be empty: the XML of a network, of a port group's network or of a filter; the path of a pool's
    /// volume; or the output of `qemu-img info` for a qcow2 file.
    Map<String, String> probe(Set<String> resources) throws IOException;

    /// Checks a definition against this host's QEMU and CPU, without defining or starting it. Returns the error output
    /// of `virsh`; empty if it succeeds.
    String dryRun(String xml) throws IOException;

    /// Returns the vendor and device IDs, such as `8086:1521`, at an address such as `0000:03:00.0`; empty if there is
    /// no device. It works without libvirt.
    String pciModel(String address);

    /// A connection that reports the changes of a domain. One thread calls [#next], and any may call [#check].
    interface Changes extends Closeable {
        enum Report {
            /// The domain's XML has changed.
            DEFINITION,
            /// One of its firmware files has changed.
            FIRMWARE,
            /// All changes that preceded a [Changes#check] have been reported.
            CHECKED
        }

        Report next() throws IOException, InterruptedException;

        /// Requests one [Report#CHECKED], without waiting for it.
        void check() throws IOException;
    }

    /// Follows a domain. The first reports are `DEFINITION` and `FIRMWARE`, although nothing may have changed.
    Changes follow(String uuid, String name) throws IOException;

    /// Reports the active domains by UUID, at once and after each change. It ends only with an exception.
    void watch(Consumer<Map<String, Instance>> listener) throws IOException, InterruptedException;

    /// Accepts the migrations of the expected domains from other hosts, until the result is closed.
    Closeable receive(Expected expected) throws IOException;

    /// Migrates a domain to a host that [receives][#receive] it, where it stays paused.
    ///
    /// @param runDirectory a directory that libvirt can see, for temporary files
    void migrate(String uuid, HostRecord destination, Path runDirectory) throws IOException, InterruptedException;

    /// Makes the QEMU of a running domain read a sector of a disk.
    void touch(String uuid, NbdDisk disk) throws IOException;

    /// Notifies a guest of a disk's size, which must not exceed the size of QEMU's present connection.
    void resize(String uuid, NbdDisk disk, long sizeBytes) throws IOException;

    /// Freezes the file systems of a running domain through its guest agent.
    Frozen freeze(String uuid) throws IOException;

    /// Returns the machine's memory. It works without libvirt.
    Memory memory() throws IOException;

    /// Whether another machine refuses connections to an address. Only one that has power and a network does, while
    /// no process listens there. It works without libvirt, and returns within a few seconds.
    boolean isRefused(Address address);
}
