//! Copied disks, wiped disks and wrong addresses.
