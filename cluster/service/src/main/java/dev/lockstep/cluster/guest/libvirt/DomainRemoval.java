package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.guest.domain.DomainXml;
import java.io.IOException;
import java.util.function.Predicate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Removes a domain from one host, and decides what that host keeps of it. An interrupted removal can be repeated.
public final class DomainRemoval {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");

    private DomainRemoval() {}

    /// Destroys and undefines a domain. The state of its TPM is deleted only if a volume has it.
    public static void discard(Libvirt libvirt, String uuid) throws IOException {
        remove(libvirt, uuid, _ -> false);
    }

    /// [Discards][#discard] the domain of another host's guest, but keeps a definition that only this host has.
    ///
    /// @param storedXml the cluster's definition
    public static void discardDeposed(Libvirt libvirt, String uuid, String storedXml) throws IOException {
        remove(libvirt, uuid, seen -> seen.hasUnstoredChange() && !seen.next().equals(storedXml));
    }

    private static void remove(Libvirt libvirt, String uuid, Predicate<Libvirt.Inspection> keepsDefinition)
            throws IOException {
        // An instance may use the addresses of its successor, so it ends even if its definition cannot be kept.
        if (libvirt.state(uuid).isActive()) {
            libvirt.run(Libvirt.Verb.DESTROY, uuid);
        }
        Libvirt.Inspection seen = libvirt.inspect(uuid);
        if (keepsDefinition.test(seen)) {
            libvirt.run(Libvirt.Verb.KEEP_DEFINITION, uuid);
        }
        // Saved memory would be older than the disks.
        if (seen.saved()) {
            libvirt.run(Libvirt.Verb.FORGET, uuid);
        }
        boolean defined = !seen.next().isEmpty();
        String error = libvirt.undefine(uuid, defined && DomainXml.namesTpmVolume(seen.next()));
        // A definition that remains is harmless, because its instance could not write.
        if (defined && !error.isEmpty()) {
            LOG.info("domain {}: its definition remains on this host: {}", uuid, error);
        }
    }
}
