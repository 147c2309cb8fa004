/** A real cluster for your tests. */
package io.wardlock.testing;
