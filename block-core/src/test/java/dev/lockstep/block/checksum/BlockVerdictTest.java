package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.BlockVerdict.NONE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests the order of evidence by examples, and the invariants over every combination of up to three copies.
class BlockVerdictTest {
    /// A letter is a copy's data, in upper case if it matches a stored checksum. A hyphen is a bad copy. The suffixes
    /// are `~` after a crash, `?` disputed, `+` confirmed, `!` refuted and `<` outdated.
    private static BlockCopy parse(String copy) {
        boolean matches = Character.isUpperCase(copy.charAt(0));
        Check settled = copy.contains("?") ? Check.DISPUTED : matches ? Check.CHECKED : Check.UNCHECKED;
        return copy.equals("-")
                ? BlockCopy.BAD
                : new BlockCopy(
                        Character.toLowerCase(copy.charAt(0)),
                        !copy.contains("~") ? settled : matches ? Check.MATCHING : Check.UNSETTLED,
                        copy.contains("+") ? Proof.CONFIRMED : copy.contains("!") ? Proof.REFUTED : Proof.NONE,
                        !copy.contains("<"));
    }

    @ParameterizedTest(name = "{0}")
    @CsvSource(delimiter = '|', textBlock = """
            one good copy is enough                       | --A  | ALL       | -1 |  2 | [0, 1]
            a checksum beats a majority                   | bbA  | ALL       | -1 |  2 | [0, 1]
            a checksum beats the operator                 | bA   | ALL       |  0 |  1 | [0]
            a dropped write is outvoted                   | BAA  | ALL       | -1 |  1 | [0]
            a dropped write leaves two copies undecided   | BA   | ALL       | -1 | -1 | []
            the operator decides between two copies       | BA   | ALL       |  1 |  1 | [0]
            the operator cannot choose a bad copy         | -BA  | ALL       |  0 | -1 | []
            a copy of unchecked data proves nothing       | baaB | ALL       | -1 | -1 | []
            the original copies outvote the primary       | baaB | UNCHECKED | -1 |  1 | [0, 3]
            a new copy does not break their tie           | baB  | UNCHECKED | -1 | -1 | []
            one unchecked copy is not a majority          | aBC  | UNCHECKED | -1 | -1 | []
            a rebuilt copy does not outvote an original   | baB  | INDEPENDENT | -1 | -1 | []
            nor does it overrule the operator             | baB  | INDEPENDENT |  1 |  1 | [0, 2]
            three original copies vote                    | baa  | INDEPENDENT | -1 |  1 | [0]
            three checked copies vote                     | BAA  | INDEPENDENT | -1 |  1 | [0]
            a minority of originals does not win          | aAABB | INDEPENDENT | -1 | -1 | []
            a block without a good copy is lost           | --   | ALL       |  0 | -1 | [0, 1]
            after a crash two writes beat an old checksum | B~a~a~ | ALL     |  0 |  1 | [0]
            also if the drive has dropped its mark        | Ba~a~ | ALL      |  0 |  1 | [0]
            a survivor beats a crashed primary            | B~A  | ALL       |  0 |  1 | [0]
            an old checksum breaks a tie                  | b~A~ | ALL       |  0 |  1 | [0]
            and then the primary does                     | b~a~ | ALL       |  0 |  0 | [1]
            the checksum of a bad copy breaks a tie       | -B!A+ | ALL      | -1 |  2 | [0, 1]
            it identifies an outdated copy                | -a+< | ALL       | -1 |  1 | [0]
            but not against a current one                 | -A!B+< | ALL     | -1 |  1 | [0, 2]
            a copy of disputed data does not win          | aB?  | INDEPENDENT | -1 | -1 | []
            nor does a copy of that                       | aB?B | INDEPENDENT | -1 | -1 | []
            """)
    void the_strongest_evidence_decides(
            String rule, String copies, Voters voters, int preferred, int right, String wrong) {
        BlockVerdict verdict = BlockVerdict.of(
                Stream.of(copies.split("(?=[-a-zA-Z])", -1))
                        .map(BlockVerdictTest::parse)
                        .toList(),
                voters,
                preferred);
        assertEquals(right, verdict.right(), rule);
        assertEquals(wrong, verdict.wrong().toString(), rule);
    }

    @Test
    void the_invariants_hold_for_up_to_two_copies() {
        forEach(1, List.of(), BlockVerdictTest::checkInvariants);
        forEach(2, List.of(), BlockVerdictTest::checkInvariants);
    }

    @Test
    @Slow
    void the_invariants_hold_for_three_copies() {
        forEach(3, List.of(), BlockVerdictTest::checkInvariants);
    }

    /// Passes on every list of copies that begins with some, also those whose evidence contradicts itself.
    private static void forEach(int count, List<BlockCopy> first, Consumer<List<BlockCopy>> test) {
        if (first.size() == count) {
            test.accept(first);
            return;
        }
        long unused = 1 + first.stream().mapToLong(BlockCopy::content).max().orElse(-1);
        for (long content = 0; content <= unused; content++) {
            for (Check check : Check.values()) {
                for (Proof proof : Proof.values()) {
                    for (boolean isCurrent : new boolean[] {true, false}) {
                        List<BlockCopy> longer = new ArrayList<>(first);
                        longer.add(new BlockCopy(content, check, proof, isCurrent));
                        forEach(count, longer, test);
                    }
                }
            }
        }
    }

    private static boolean isEligible(BlockCopy copy) {
        return copy.check() != Check.BAD
                && (copy.isCurrent() || copy.proof() == Proof.CONFIRMED)
                && (copy.check() != Check.UNCHECKED || copy.proof() != Proof.REFUTED);
    }

    /// Returns the content that wins, or -1.
    private static long winner(List<BlockCopy> copies, Voters voters, int preferred) {
        BlockVerdict verdict = BlockVerdict.of(copies, voters, preferred);
        return verdict.isDecided() ? copies.get(verdict.right()).content() : -1;
    }

    private static void require(boolean holds, String invariant, List<BlockCopy> copies) {
        assertTrue(holds, () -> invariant + ": " + copies);
    }

    private static void checkInvariants(List<BlockCopy> copies) {
        List<BlockCopy> current =
                copies.stream().filter(it -> isEligible(it) && it.isCurrent()).toList();
        for (Voters voters : Voters.values()) {
            long winner = winner(copies, voters, NONE);
            require(winner == winner(copies.reversed(), voters, NONE), "the order decides nothing", copies);
            require(
                    current.isEmpty() || winner == winner(current, voters, NONE),
                    "bad and outdated copies do not affect the choice between current ones",
                    copies);
            for (int preferred = NONE; preferred < copies.size(); preferred++) {
                BlockVerdict verdict = BlockVerdict.of(copies, voters, preferred);
                require(
                        verdict.isLost() == copies.stream().noneMatch(BlockVerdictTest::isEligible),
                        "a block is lost exactly if no copy is eligible",
                        copies);
                if (verdict.isDecided()) {
                    checkDecision(copies, verdict, winner);
                } else {
                    require(
                            winner < 0 && (preferred == NONE || !current.contains(copies.get(preferred))),
                            "a preference for a current copy ends in a decision",
                            copies);
                }
            }
        }
    }

    private static void checkDecision(List<BlockCopy> copies, BlockVerdict verdict, long byEvidence) {
        BlockCopy right = copies.get(verdict.right());
        require(isEligible(right), "no bad, refuted or unconfirmed outdated copy wins", copies);
        require(byEvidence < 0 || byEvidence == right.content(), "a preference overrules no evidence", copies);
        for (int index = 0; index < copies.size(); index++) {
            BlockCopy copy = copies.get(index);
            require(
                    verdict.wrong().contains(index) == (copy.check() == Check.BAD || copy.content() != right.content()),
                    "exactly the bad and the differing copies are rewritten",
                    copies);
        }
    }

    /// The third replica may have any data, checksum, marks and state. If its data is bad, its checksum may also refute
    /// the good copies.
    @Test
    void two_good_copies_with_checksums_win_whatever_the_third_one_shows() {
        List<Check> checks = List.of(Check.CHECKED, Check.MATCHING, Check.UNSETTLED);
        for (Check one : checks) {
            for (Check other : checks) {
                forEach(3, List.of(BlockCopy.of(0, one), BlockCopy.of(0, other)), all -> {
                    BlockCopy third = all.getLast();
                    Proof proof = third.check() == Check.BAD ? third.proof() : Proof.NONE;
                    List<BlockCopy> copies = List.of(
                            new BlockCopy(third.content(), third.check(), Proof.NONE, third.isCurrent()),
                            new BlockCopy(0, one, proof, true),
                            new BlockCopy(0, other, proof, true));
                    for (int preferred = NONE; preferred < copies.size(); preferred++) {
                        require(winner(copies, Voters.ALL, preferred) == 0, "the good copies win", copies);
                    }
                    require(winner(copies, Voters.INDEPENDENT, NONE) <= 0, "a scrub keeps them", copies);
                });
            }
        }
    }

    @Test
    void one_checked_copy_never_loses_to_one_other_and_a_rebuild_adds_no_evidence() {
        for (Check check : Check.values()) {
            List<BlockCopy> copies = List.of(BlockCopy.of(1, check), BlockCopy.of(0, Check.CHECKED));
            for (Voters voters : Voters.values()) {
                assertEquals(check == Check.CHECKED ? -1 : 0, winner(copies, voters, NONE), check::toString);
            }
            if (check != Check.CHECKED && check != Check.BAD) {
                List<BlockCopy> rebuilt =
                        List.of(BlockCopy.of(1, check), BlockCopy.of(1, Check.CHECKED), BlockCopy.of(0, check));
                assertEquals(BlockVerdict.UNDECIDED, BlockVerdict.of(rebuilt, Voters.INDEPENDENT, NONE));
            }
        }
    }
}
