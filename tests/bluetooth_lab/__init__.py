"""BitCraps on real Linux Bluetooth stacks, in virtual machines. See docs/testing.md."""
