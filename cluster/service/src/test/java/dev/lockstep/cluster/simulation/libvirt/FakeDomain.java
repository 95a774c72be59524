package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.cluster.guest.libvirt.Instance;
import org.jspecify.annotations.Nullable;

/// What one machine's libvirt keeps for a UUID. The TPM's state can outlast the definition.
final class FakeDomain {
    /// The definition for the next start; null if the domain is not persistent.
    @Nullable
    DomainText next;

    @Nullable
    FakeInstance instance;

    /// The memory image from `virsh managedsave`.
    @Nullable
    FakeInstance saved;

    /// The definition of a QEMU that has no guest yet, because it is starting or receiving a migration.
    @Nullable
    DomainText pending;

    /// Why the last instance has ended.
    Instance ended = Instance.OFF;

    boolean hasSnapshots;
    String storedRevision = "";

    /// Whether a migration is copying its memory.
    boolean migrating;

    @Nullable
    FakeTpmGate gate;

    byte[] tpm = new byte[0];

    /// How many commands have changed the TPM, and how many of them its gate has let complete.
    int tpmWrites;

    int tpmReplies;
    int definitionChanges;
    int firmwareChanges;

    String revision() {
        return next == null ? "" : Integer.toHexString(next.xml().hashCode());
    }

    Instance state() {
        return instance != null ? instance.state() : pending != null ? Instance.PAUSED : ended;
    }

    /// Returns the definition of its QEMU; null if it has none.
    @Nullable
    DomainText live() {
        return instance != null ? instance.definition() : pending;
    }

    /// Returns the definition that `virsh dumpxml --inactive` prints; null if libvirt does not know the domain.
    @Nullable
    DomainText inactive() {
        return next != null ? next : live();
    }
}
