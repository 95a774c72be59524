package dev.lockstep.colo.machine;

import java.util.List;
import java.util.regex.Pattern;

/// One member of a replicated volume. The state machine does not interpret the addresses.
///
/// @param name identifies the member, and is stored with its disk
/// @param listen the address that receives replicated and forwarded requests
/// @param monitor the address of its QMP monitor
public record Member(String name, String listen, String monitor) {
    /// Stands for the other node of a pair, which has no name.
    public static final String PEER = "";

    private static final Pattern NAME = Pattern.compile("[A-Za-z0-9._:\\[\\]-]{1,253}");
    private static final Pattern ADDRESS = Pattern.compile("[!-~&&[^,;]]+");

    /// @throws IllegalArgumentException if the name or an address cannot be stored
    public Member {
        if (!NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "'%s' is not a valid member name; use up to 253 letters, digits, dots, colons, dashes and underscores"
                            .formatted(name));
        }
        if (!ADDRESS.matcher(listen).matches() || !ADDRESS.matcher(monitor).matches()) {
            throw new IllegalArgumentException(
                    "an address of the member %s contains a space, a comma, a semicolon or a character outside ASCII; choose another"
                            .formatted(name));
        }
    }

    /// Returns the member with this name in a list, or else this one.
    public Member findIn(List<Member> members) {
        return members.stream().filter(it -> it.name.equals(name)).findFirst().orElse(this);
    }
}
