package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.catalog.ClusterView;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/// What a guest has on one host only: the value of the catalog's key `guest-state/NAME`.
///
/// @param host the host that has observed it
/// @param applied whether that host's libvirt has received the stored definition, so that its own is the newer one
/// @param ran whether the guest has run there since its volumes were last replaced, so that the host's firmware
///     files are at least as new as their volumes
/// @param disks the writable disks that the cluster does not replicate or fence, such as `vdb`
/// @param stranded those of `disks` for which the next start would use another source
/// @param nvramFile the file of UEFI variables with which the instance was started instead of their volume; empty if
///     none. Only libvirt's helper knows whether it has been replaced
/// @param saved whether libvirt has a memory image from `virsh managedsave`
/// @param replaced whether its volumes were filled from a snapshot or a backup, and no start has taken the
///     state of its TPM from there yet
/// @param notes further messages for the status
/// @param remedies the remedy of each of `notes`. Hosts of release 0.2.0-beta4 store none
public record LocalState(
        String host,
        boolean applied,
        boolean ran,
        List<String> disks,
        List<String> stranded,
        String nvramFile,
        boolean saved,
        boolean replaced,
        List<String> notes,
        List<Action> remedies) {
    static final String PREFIX = "guest-state/";

    /// The state of a guest whose stored definition and volumes replace all that a host has.
    public static final LocalState NONE = unobserved("", false, true);

    public LocalState {
        disks = List.copyOf(disks);
        stranded = List.copyOf(stranded);
        notes = List.copyOf(notes);
        remedies = List.copyOf(Objects.requireNonNullElse(remedies, List.of()));
    }

    /// Returns the state of a guest that its host has yet to examine. If it has saved memory, its definition counts
    /// as applied, because applying one would discard that memory.
    public static LocalState unobserved(String host, boolean saved, boolean replaced) {
        return new LocalState(host, saved, false, List.of(), List.of(), "", saved, replaced, List.of(), List.of());
    }

    /// Returns the state of a guest that a release without this record has added.
    public static LocalState migrated(String host, boolean applied) {
        return new LocalState(host, applied, false, List.of(), List.of(), "", false, false, List.of(), List.of());
    }

    /// Returns the state of a guest for a decision that must not rest on a default.
    public static LocalState require(ClusterView view, String guest) throws IOException {
        return find(view, guest).orElseThrow(() -> new IOException("its record is being upgraded; try again"));
    }

    public static Optional<LocalState> find(ClusterView view, String guest) {
        return view.catalog().record(PREFIX + guest, LocalState.class);
    }

    public static LocalState of(ClusterView view, String guest) {
        return find(view, guest).orElse(NONE);
    }

    Action remedy(int note) {
        return note < remedies.size() ? remedies.get(note) : Action.OTHER;
    }

    public boolean isAppliedOn(String name) {
        return applied && host.equals(name);
    }

    /// Whether a start on another host would lose data.
    public boolean pinsGuest() {
        return saved || !disks.isEmpty();
    }

    /// Returns the state after the stored definition has changed. Only the firmware files still count.
    public LocalState redefined() {
        return new LocalState(host, false, ran, List.of(), List.of(), nvramFile, false, replaced, List.of(), List.of());
    }

    public LocalState withNvramFile(String file) {
        return new LocalState(host, applied, ran, disks, stranded, file, saved, replaced, notes, remedies);
    }

    /// Returns the state once the host's firmware files match their volumes, just before a start.
    public LocalState prepared() {
        return new LocalState(host, applied, ran, disks, stranded, "", saved, false, notes, remedies);
    }
}
