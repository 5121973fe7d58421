"""The valve with the real `apelora-lease` and nft, judged by the frames that reach the switch."""
