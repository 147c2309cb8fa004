/** Wardlock's locks as {@link java.util.concurrent.locks.Lock}. */
package io.wardlock.concurrent;
