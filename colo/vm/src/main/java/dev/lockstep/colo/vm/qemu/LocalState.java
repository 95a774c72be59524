package dev.lockstep.colo.vm.qemu;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tools.jackson.databind.JsonNode;

/// Finds state of a guest that is neither in its memory nor on the pair's disks, and that a failover would lose.
public final class LocalState {
    /// The QOM types of the devices that keep state in a file, a process or a device of the host.
    private static final Pattern DEVICES = Pattern.compile("child<((?:tpm-|uefi-vars|nvdimm|virtio-pmem|cxl-type3"
            + "|acpi-erst|ivshmem|virtio-9p|vhost-|vfio-|usb-host|usb-mtp|ccid-card|u2f-|canokey|ipmi-bmc-extern"
            + "|x-pci-proxy-dev).*)>");

    private LocalState() {}

    /// Rejects a guest that has such state. Flash is exempt, because [Flash] replicates it.
    ///
    /// @param disks the node names of the pair's disks
    static void requireNone(Qemu qemu, List<String> disks) throws IOException, InterruptedException {
        for (JsonNode device : writableOutsidePair(qemu, disks)) {
            if (!Flash.isFlash(device)) {
                throw notReplicated(device.at("/inserted/file").asString());
            }
        }
        for (String parent : List.of("/machine/peripheral", "/machine/peripheral-anon")) {
            for (JsonNode child : qemu.execute("qom-list", Json.object().put("path", parent))) {
                Matcher type = DEVICES.matcher(child.path("type").asString());
                if (type.matches()) {
                    throw new Unsupported(
                            "the device %s keeps state on this host, which a failover would lose; remove that device"
                                    .formatted(type.group(1)));
                }
            }
        }
    }

    private static Unsupported notReplicated(String file) {
        return new Unsupported(
                "the guest can write to %s, which is not a disk of the pair; add it with --disk, make it read-only, or commit it if it is a snapshot"
                        .formatted(file));
    }

    /// Returns the images that the guest can write to. The filter of a job has the name of the image below it.
    public static List<String> writableImages(Qemu qemu) throws IOException, InterruptedException {
        return writableOutsidePair(qemu, List.of()).stream()
                .map(device -> device.at("/inserted/file").asString())
                .toList();
    }

    /// Rejects a guest that can write to other images than those that [#writableImages] has returned.
    public static void requireOnly(Qemu qemu, List<String> images) throws IOException, InterruptedException {
        for (String image : writableImages(qemu)) {
            if (!images.contains(image)) {
                throw notReplicated(image);
            }
        }
    }

    /// Returns the files of the writable flash chips that are not disks of the pair.
    public static List<String> flashFiles(Qemu qemu, List<String> disks) throws IOException, InterruptedException {
        return writableOutsidePair(qemu, disks).stream()
                .filter(Flash::isFlash)
                .map(device -> device.at("/inserted/file").asString())
                .toList();
    }

    private static List<JsonNode> writableOutsidePair(Qemu qemu, List<String> disks)
            throws IOException, InterruptedException {
        List<JsonNode> found = new ArrayList<>();
        for (JsonNode device : qemu.execute("query-block")) {
            JsonNode medium = device.path("inserted");
            if (!medium.path("ro").asBoolean(true)
                    && !disks.contains(medium.path("node-name").asString())) {
                found.add(device);
            }
        }
        return found;
    }
}
