package dev.lockstep.colo.vm.qemu;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import tools.jackson.databind.JsonNode;

/// One stream's copy of the guest's writable flash, which holds the UEFI variables. Not thread-safe.
///
/// QEMU keeps flash in its memory, but does not mark programmed pages as dirty, so its checkpoints omit them.
/// The supervisors therefore read and write that memory through `/proc` while both guests are stopped. The changes
/// travel as a 32-bit count, and for each page its 32-bit number and its data. Without flash, nothing travels.
public final class Flash {
    private static final int PAGE_BYTES = 4096;
    private static final Pattern NAME = Pattern.compile("system\\.flash\\d+");

    /// A flash chip.
    ///
    /// @param address where its content is in QEMU's address space
    public record Chip(String name, long address, int bytes) {}

    private final Qemu qemu;
    private final List<Chip> chips;

    /// The content of all chips at the last checkpoint.
    private byte[] content;

    private byte[] scratch;

    /// The pages are compared with zeros for the first checkpoint, on both hosts.
    public Flash(Qemu qemu, List<Chip> chips) {
        this.qemu = qemu;
        this.chips = chips;
        content = new byte[chips.stream().mapToInt(Chip::bytes).sum()];
        scratch = new byte[content.length];
    }

    /// Whether an entry of `query-block` is a flash chip.
    static boolean isFlash(JsonNode device) {
        return NAME.matcher(device.path("qdev").asString()).find();
    }

    /// Returns the chips that the guest can write to.
    public static List<Chip> findChips(Qemu qemu) throws IOException, InterruptedException {
        List<Chip> chips = new ArrayList<>();
        for (JsonNode device : qemu.execute("query-block")) {
            Matcher name = NAME.matcher(device.path("qdev").asString());
            if (name.find() && !device.at("/inserted/ro").asBoolean(true)) {
                chips.add(locate(name.group(), qemu.executeHuman("info ramblock")));
            }
        }
        return chips;
    }

    /// The columns are the name, the page size, the offset, the used size, the total size and the address.
    private static Chip locate(String name, String blocks) throws Unsupported {
        Matcher line = Pattern.compile(Pattern.quote(name) + " .*? 0x\\w+ 0x(\\w+) 0x\\w+ 0x(\\w+)")
                .matcher(blocks);
        if (!line.find()) {
            throw new Unsupported(
                    "cannot replicate the flash %s, because `info ramblock` does not list it; use a tested QEMU version"
                            .formatted(name));
        }
        return new Chip(name, Long.parseLong(line.group(2), 16), Integer.parseInt(line.group(1), 16));
    }

    public boolean isEmpty() {
        return chips.isEmpty();
    }

    /// Checks that QEMU's memory is accessible.
    public void requireAccess() throws Unsupported {
        transfer(scratch, false);
    }

    /// Primary: returns what the stopped guest has changed since the last call.
    public ByteBuffer readChanges() throws Unsupported {
        if (isEmpty()) {
            return ByteBuffer.allocate(0);
        }
        byte[] before = content;
        content = scratch;
        scratch = before;
        transfer(content, false);
        int[] pages = IntStream.range(0, content.length / PAGE_BYTES)
                .filter(page -> differs(before, page * PAGE_BYTES))
                .toArray();
        ByteBuffer changes = ByteBuffer.allocate(Integer.BYTES + pages.length * (Integer.BYTES + PAGE_BYTES))
                .putInt(pages.length);
        for (int page : pages) {
            changes.putInt(page).put(content, page * PAGE_BYTES, PAGE_BYTES);
        }
        return changes.flip();
    }

    private boolean differs(byte[] other, int from) {
        return !Arrays.equals(content, from, from + PAGE_BYTES, other, from, from + PAGE_BYTES);
    }

    /// Secondary: removes the primary's changes from the stream.
    public void receiveChanges(StreamCursor stream) throws IOException {
        for (int left = isEmpty() ? 0 : stream.remove(Integer.BYTES).getInt(); left > 0; left--) {
            int page = stream.remove(Integer.BYTES).getInt();
            if (page < 0 || page >= content.length / PAGE_BYTES) {
                throw new IOException("the primary has sent the flash page %d, which does not exist".formatted(page));
            }
            stream.remove(PAGE_BYTES).get(content, page * PAGE_BYTES, PAGE_BYTES);
        }
    }

    /// Secondary: gives the stopped standby guest the primary's flash, which also undoes its own writes.
    public void restore() throws Unsupported {
        transfer(content, true);
    }

    private void transfer(byte[] data, boolean write) throws Unsupported {
        int offset = 0;
        for (Chip chip : chips) {
            try (RandomAccessFile memory = qemu.openMemory()) {
                memory.seek(chip.address());
                if (write) {
                    memory.write(data, offset, chip.bytes());
                } else {
                    memory.readFully(data, offset, chip.bytes());
                }
            } catch (IOException e) {
                throw new Unsupported(
                        "cannot access the flash %s in QEMU's memory: %s; run QEMU as Lockstep's user, with the sysctl kernel.yama.ptrace_scope at 0 or 1"
                                .formatted(chip.name(), e.getMessage()));
            }
            offset += chip.bytes();
        }
    }
}
