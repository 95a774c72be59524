package dev.lockstep.block.quorum.vote;

import static java.util.Objects.requireNonNull;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.RegionSet;
import dev.lockstep.block.quorum.state.StateRecord;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Random;
import java.util.UUID;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// The precision and the stored form of the ranges that a child has missed.
class MissedRangesTest {
    private static final int BLOCK = 4096;
    private static final long REGION = WriteIntentFile.REGION_BYTES;

    private final Random random = new Random(Seeds.get());

    enum Outage {
        OFFLINE,
        LOST_CACHE,
        MISSING_AFTER_CRASH
    }

    private static Ledger ledger(long size) {
        Ledger ledger = new Ledger(new ServerState(new HostStates(List.of()), null, it -> it));
        ledger.setChildren(
                Stream.of("a", "b").map(it -> new Voter(new MissingChild(it))).toList());
        ledger.setSize(size);
        return ledger;
    }

    private static StateRecord stored(Ledger ledger) throws IOException {
        return requireNonNull(StateRecord.decode(ledger.record(new UUID(1, 1), 1, true, 0, List.of(), List.of())
                        .encode(0, true))
                .record());
    }

    /// Returns how many bytes the second child has missed after scattered writes and two restarts.
    private long missedBytes(Outage outage, long size, int writes) throws IOException {
        Ledger ledger = ledger(size);
        Voter absent = ledger.voters().getLast();
        RangeSet written = new RangeSet();
        random.longs(writes, 0, size / BLOCK).map(it -> it * BLOCK).forEach(at -> {
            written.add(at, at + BLOCK);
            assertTrue(ledger.commitWrite(
                    ledger.voters().subList(0, outage == Outage.OFFLINE ? 1 : 2), at, at + BLOCK, false, 0));
        });
        if (outage == Outage.LOST_CACHE) {
            ledger.flushes.reopen(absent);
        } else if (outage == Outage.MISSING_AFTER_CRASH) {
            ledger.unsettle(written);
            ledger.miss(absent, stored(ledger).unsettled());
        }

        Ledger restarted = ledger(size);
        restarted
                .voters()
                .getLast()
                .missed
                .addAll(stored(ledger).children().getLast().missed());
        RangeSet missed = stored(restarted).children().getLast().missed();
        assertEquals(absent.missed.runs(), missed.runs());
        assertTrue(written.without(missed).isEmpty());
        return missed.count();
    }

    @Slow
    @ParameterizedTest
    @EnumSource
    void a_write_outdates_at_most_its_region(Outage outage) throws IOException {
        assertTrue(missedBytes(outage, 2L << 40, 12_000) <= 12_000 * REGION);
    }

    @Slow
    @Test
    void regions_grow_when_the_bitmap_does_not_fit_into_the_record() throws IOException {
        assertTrue(missedBytes(Outage.MISSING_AFTER_CRASH, 16L << 40, 35_000) <= 35_000 * 4 * REGION);
    }

    @Test
    void a_region_is_not_taken_from_the_only_child_that_has_a_write() throws IOException {
        Ledger ledger = ledger(2L << 40);
        List<Voter> voters = ledger.voters();
        assertTrue(ledger.commitWrite(voters.subList(1, 2), BLOCK, 2 * BLOCK, true, 0));
        for (long at = 0; at < 20_000 * REGION; at += 2 * REGION) {
            assertTrue(ledger.commitWrite(voters.subList(0, 1), at, at + BLOCK, true, 0));
        }

        RangeSet missed = stored(ledger).children().getLast().missed();
        assertEquals(
                RangeSet.of(BLOCK, 2 * BLOCK).runs(),
                RangeSet.of(0, REGION).without(missed).runs());
    }

    @Test
    void the_bitmap_behaves_like_a_list() {
        long unit = REGION / 4;
        RegionSet set = new RegionSet();
        RangeSet model = new RangeSet();
        for (int step = 0; step < 5000; step++) {
            long first = random.nextInt(100) * unit;
            long end = first + random.nextInt(14) * unit;
            assertEquals(model.next(first - 1), set.next(first - 1));
            assertEquals(model.intersects(first, end), set.intersects(first, end));
            switch (random.nextInt(3)) {
                case 0 -> List.of(model, set).forEach(it -> it.add(first, end));
                case 1 -> assertEquals(model.remove(first, end), set.remove(first, end));
                default -> set.widen(113 * unit, _ -> new RangeSet());
            }
            assertEquals(model.runs(), set.runs());
            assertEquals(model.count(), set.count());
        }
        set.add(112 * unit, 112 * unit + 1);
        set.widen(113 * unit, UnaryOperator.identity());
        assertEquals(113 * unit, set.runs().getLast().end());
    }

    /// A release wrote this record after the second child had missed one write.
    @Test
    void a_record_of_version_1_keeps_its_ranges() throws IOException {
        StateRecord record = requireNonNull(
                StateRecord.decode(ByteBuffer.wrap(Base64.getMimeDecoder().decode("""
                TFNRVU9SVU0AAAHNpfZ1PwAAAAEAJDZjOWE5ZWQzLTBlNjMtNGI0Yi05ZGExLWUwZTUyNDNkMGQx
                NAAAAAIAAAADAAAAAAAAEAAAAAACAAAAAAAAAAACkHmKOhjsoE4AAAAAAAAAAQAAABAAAAAAAAAA
                AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
                AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
                AAAAAAAAAAAAAAAAAAACAAgvdG1wL3EvYQA3ZmlsZSAoaW5vPTIxNTY4MDEpLCBtYWRlIDIwMjct
                MDEtMDJUMDg6Mjk6NDYuNDI2MDcyNjg5WgAeMjAyNy0wMS0wMlQwODoyOTo1MC41NTQwNzI2MTZa
                AQAAAAAAAAAAAAAIL3RtcC9xL2IAN2ZpbGUgKGlubz0yMTU2ODAyKSwgbWFkZSAyMDI3LTAxLTAy
                VDA4OjI5OjQ2LjQzMjQzMzgyNVoAHjIwMjctMDEtMDJUMDg6Mjk6NDguNTAyMDcyNjUyWgEAAAAA
                AgAAAAAAABAAAAAAAAAAIAAAAAAA
                """)))
                        .record());

        assertEquals(1 << 20, record.size());
        assertEquals(List.of(), record.children().getFirst().missed().runs());
        assertEquals(
                RangeSet.of(BLOCK, 2 * BLOCK).runs(),
                record.children().getLast().missed().runs());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void any_number_of_missed_writes_fits_into_the_record(boolean isCompared) throws IOException {
        Ledger ledger = new Ledger(new ServerState(new HostStates(List.of()), null, it -> it));
        ledger.setChildren(List.of(new Voter(new MissingChild("a")), new Voter(new MissingChild("b"))));
        ledger.setSize(1L << 50);
        if (isCompared) {
            ledger.distrust(ledger.voters().getLast(), new RangeSet());
        }
        long[] offsets =
                new Random(Seeds.get()).longs(40_000, 0, ledger.size() - BLOCK).toArray();
        for (long offset : offsets) {
            assertTrue(ledger.commitWrite(ledger.voters().subList(0, 1), offset, offset + BLOCK, false, 0));
        }

        StateRecord.Entry entry = requireNonNull(
                        StateRecord.decode(ledger.record(new UUID(1, 1), 1, true, 0, List.of(), List.of())
                                        .encode(0, true))
                                .record())
                .children()
                .getLast();
        RangeSet stored = isCompared ? entry.excused() : entry.missed();
        assertTrue(Arrays.stream(offsets)
                .allMatch(it -> stored.within(it, it + BLOCK).count() == BLOCK));
    }
}
