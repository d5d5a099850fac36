"""Tests of the network simulator, `netsim`."""
