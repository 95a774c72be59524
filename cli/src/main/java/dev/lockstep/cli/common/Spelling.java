package dev.lockstep.cli.common;

import java.util.Collection;
import java.util.Comparator;
import java.util.Optional;

/// Suggests a correction for a misspelt option or command.
public final class Spelling {
    private Spelling() {}

    /// Returns the candidate nearest to `word`, if at most a third of the letters differ.
    public static Optional<String> nearest(String word, Collection<String> candidates) {
        String letters = word.replaceFirst("^-+", "");
        return candidates.stream()
                .filter(candidate -> distance(letters, candidate.replaceFirst("^-+", "")) <= letters.length() / 3)
                .min(Comparator.comparingInt(candidate -> distance(word, candidate)));
    }

    /// Counts the insertions, deletions, substitutions and swaps of neighbours from `a` to `b`.
    private static int distance(String a, String b) {
        int[][] edits = new int[a.length() + 1][b.length() + 1];
        for (int i = 0; i <= a.length(); i++) {
            for (int j = 0; j <= b.length(); j++) {
                if (i == 0 || j == 0) {
                    edits[i][j] = i + j;
                    continue;
                }
                int substitution = edits[i - 1][j - 1] + (a.charAt(i - 1) == b.charAt(j - 1) ? 0 : 1);
                edits[i][j] = Math.min(substitution, Math.min(edits[i - 1][j], edits[i][j - 1]) + 1);
                if (i > 1 && j > 1 && a.charAt(i - 1) == b.charAt(j - 2) && a.charAt(i - 2) == b.charAt(j - 1)) {
                    edits[i][j] = Math.min(edits[i][j], edits[i - 2][j - 2] + 1);
                }
            }
        }
        return edits[a.length()][b.length()];
    }
}
