package dev.lockstep.control.command;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/// Allows a string in place of an object, as the value of one of its members.
@SuppressWarnings("InvalidBlockTag")
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
public @interface TextFor {
    /// The name of that member.
    String value();
}
